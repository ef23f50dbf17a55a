"""The cryptography of secret elections, in the formats of Belenios, so that its tools can check a count.

An election uses the modules in this order:

1. The trustees make a common key in a `ceremony`. No trustee learns the whole private key.
2. A voter encrypts a `ballot` under that key, proves that it is valid, and signs it with a credential, which may come
   from a code (`codes`). The chain stores the ballot in a `packed` form.
3. Validators check the proofs, many at once (`batch`), and add up the encrypted ballots.
4. Enough `trustees` together decrypt the sum. No single ballot is decrypted, unless it ranks or scores. Then the
   trustees first `shuffle` the ballots, and decrypt the whole list (`factors`), by the rule of the `board`.
5. Anybody can take the election's `archive`, and `audit` it. Only its record proves the decryption.

`group` has the arithmetic and the proofs; `edwards` is a faster way for public data only, and `points` has what
shuffles need beyond that. Random numbers come in as arguments. The state of an election is in `chain.contracts`.

Begin with `ballot`. docs/concepts/secrecy.md says what stays secret, and from whom.
"""
