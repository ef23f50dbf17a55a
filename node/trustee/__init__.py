"""The work of a trustee: a node that holds a share of the key for secret elections.

A trustee helps to make the key. Once no more ballots can arrive, it helps to decrypt their sum; or, if they rank or
score, to shuffle and then decrypt them. It acts only through transactions. A node is a trustee if its configuration
names a file for the secrets, and the Trustees contract lists its address.

    duties       the steps of a key ceremony, the decryption of sums, and which secrets may be erased
    shuffler     the trustee's part in the count of one shuffled election: verify, wait for its turn, upload, attest
    search       finds the counts in decrypted sums
    planner      which elections need a look after a block or at a time, and which duties go into the next block
    concerns     what the trustee says when it lacks a share, or refuses to decrypt a second time
    role         runs all this in the node: threads, the file of secrets (`secretsfile`), transactions

New secrets are saved before anything that depends on them is sent. The cryptography is in `chain.secret`.

Begin with `planner`.
"""
