"""The messages that callers send and get: requests, responses and problems. Nothing here serves HTTP.

- `requests` validates request bodies, with the base class in `bodies`.
- `responses` declares each response once. The OpenAPI document is made from these types.
- `problems` has the errors, which callers get as problem documents (RFC 9457).
- `timestamps` formats times, and `texts` has the texts that voters see.

Begin with `requests.VoteRequest`.
"""
