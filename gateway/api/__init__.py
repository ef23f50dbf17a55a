"""HTTP for the gateway's core: its routes, and the middleware that the extensions' routes pass, too.

A route is a function with the decorator `operations.operation`, which declares its path, scope, body and responses.
`gateway.server` builds the router from these declarations, and an extension builds the OpenAPI document. A route
parses the request, calls a service, and chooses the status of a success. The middleware `common.problems` admits each
request, and turns every error into a problem document.

`fast_records` is the fast lane: it answers ordinary votes and anchors without aiohttp's router. It calls the same
functions as the routes, and hands every unusual request over to them.

The other routes are in `elections`, `merkle`, `verification`, `health` and `admin`. `metrics` fills the page that
Prometheus reads. `callers` says who has sent a request, `csrf` refuses those of other sites, and `unreadable` responds
to malformed ones.

Begin with `votes.submit`, then read `common`.
"""
