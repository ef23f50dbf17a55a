"""Everything that the portal adds to a gateway's HTTP server."""

from gateway.api.operations import operations_of
from gateway.server import Mount
from portal import site
from portal.explorer import elections, lookups, network, traces

PORTAL = Mount(
    operations_of(lookups, network, elections, traces),
    (network.setup, lookups.setup, elections.setup, traces.setup, site.setup),
)
