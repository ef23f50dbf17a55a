"""The one model of an election, pure: what is asked, how a ballot answers it, and what the answers amount to.

    definition   the canonical document of an election. Its hash is in the chain's state
    question     a question and its rule. An answer is a row of marks, one byte each
    content      how a ballot carries its marks: plain, signed or encrypted; or opaque bytes. Also its tracker
    signed       the open ballot of a voter who has a code
    state        scheduled → open → delivering → closed, and cancelled
    box          which ballot of each voter counts, for those who count a log again
    methods      Schulze, STV and STAR, which count the answers that rank or score
    result       percentages, winners, ties, motions and quorum, from the definition and the sums
    verdicts     the result as it is shown: without the verdicts that sealed ballots could change

Counting has one rule, for numbers and for ciphertexts: sums += weight × (new marks − this voter's previous marks).
The contract in `chain.contracts.elections` stores elections and applies that rule. `chain.secret` has the cryptography
of encrypted ballots.

Begin with `question`, then read `definition` and `result`.
"""
