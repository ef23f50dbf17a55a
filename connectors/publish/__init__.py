"""`psephos publish`: writes the hash of our newest block into a public chain.

docs/guides/publishing.md is the user's guide.

A publication is a transaction of 88 bytes of data from an account to itself. It covers everything up to that block.

    publisher = Publisher(config, key, Endpoints(config.endpoints), fetch_head)
    status = await publisher.step(time.time())  # every few seconds

Three rules keep it from wasting money:

- Only one nonce is in use at a time, and a signed transaction is on disk before it is sent (`state.py`).
- A fact is what more than half of the endpoints say (`endpoints.py`).
- A missing response is never taken for a no. Only a final public block ends the wait for a transaction.

`rewind.py` makes a stopped publisher accept the validators' chain after a loss.

Begin with `Publisher.step` in `publisher.py`; `service.py` is the loop around it. `fees.py` chooses the price.
`evidence.py` builds the proof that `psephos verify` checks offline, and `delivery.py` gives it to the gateways.
`preflight.py` is `psephos publish --check`.
"""
