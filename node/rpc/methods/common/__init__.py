"""The parts that the JSON-RPC methods are built from. No method is declared here.

`group` is their base class. `params` parses what they take, `views` gives their responses a JSON form, and `results`
describes that form. `blocks` and `log_search` read the chain. `dev_accounts` and `typed_data` serve those that sign.
"""
