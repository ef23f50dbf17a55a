"""Turns off Hypothesis's time limits, so that a slow machine cannot fail a property test."""

from hypothesis import HealthCheck, settings

settings.register_profile("any machine", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("any machine")
