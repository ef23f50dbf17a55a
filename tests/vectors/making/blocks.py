"""Vectors about what every receipt and log head rests on: the file's form, the validators, the seals and the state."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

from chain import signing
from chain.contracts.addresses import ELECTIONS
from chain.domain import Domain, RecoveryPoint
from chain.finality import MessageKind, Statement, proposer, seal_digest
from chain.genesis import validators_hash
from chain.hexes import data
from chain.override import Override, override_document
from light.checking.receipt import LogHead, ValidatorSet
from merkle import log, patricia, rlp
from merkle.keccak import keccak256
from tests.support.readers.receipt_world import FIRST, GENESIS, World, make_anchor, make_ballot, small_world
from tests.support.readers.receipt_world import KEYS as VALIDATOR_KEYS
from tests.vectors.making.forging import ESCAPES, KEYS, MISSING, Group, as_file, as_json, changed, forked, with_log

EVERYBODY = tuple(sorted(VALIDATOR_KEYS))
STRANGERS = EVERYBODY[5:]
OTHER_NETWORK = replace(GENESIS, timestamp=1)


def young_world(genesis: Any = GENESIS, content: bytes = b"\0\1") -> World:
    """A chain whose first validators still decide. Election 1 has five ballots, and there is one anchor."""
    world = World(genesis)
    world.create(1)
    world.cast(*(make_ballot(1, number, content=content) for number in range(5)))
    world.anchor(make_anchor(1))
    return world


def files() -> Group:
    group = Group("files", GENESIS)
    world = young_world()
    receipt = as_json(world.receipt(make_ballot(1, 3), 3))
    anchor = world.receipt(make_anchor(1), 0)
    text = as_file(receipt)
    group.valid("Byte order mark: Windows may add one.", b"\xef\xbb\xbf" + text)
    group.valid("UTF-16: Windows may save a file so.", text.decode().encode("utf-16"))
    group.valid("Other order: the order of fields means nothing.", dict(reversed(receipt.items())))
    group.invalid("Too large: a file has at most 16 MiB.", text.ljust((16 << 20) + 1))
    group.invalid("Empty: there is nothing to check.", b"")
    group.invalid("Cut short: it is not JSON.", text[:-1])
    group.invalid("Not UTF-8: a byte is no character.", text.replace(b"Demo", b"Dem\xff"))
    group.invalid("A list: a document is an object.", [receipt])
    group.invalid("Nested deeply: a parser must not crash.", b"[" * 100_000)
    group.invalid("Name twice: parsers differ in which value they take.", b'{"version": 2, ' + text[1:])
    for name, version in (("Fraction", b"1.0"), ("Exponent", b"1e0"), ("Boolean", b"true"), ("NaN", b"NaN")):
        forged = text.replace(b'"version": 1', b'"version": ' + version)
        group.invalid(f"{name}: a whole number is written in digits alone.", forged)
    group.invalid("Escape codes: a field's name must not write on the terminal.", receipt | {ESCAPES: 1})
    wrong_values: list[tuple[str, str, Any]] = [
        ("Unknown format: no checker knows its rules.", "format", "psephos-receipt-2"),
        ("Escape codes as format: they must not write on the terminal.", "format", ESCAPES),
        ("Newer version: no checker knows its rules.", "version", 2),
        ("Unknown log: there are only those of ballots and anchors.", "log.of", "votes"),
        ("Unknown kind: there are four kinds of ballots.", "record.kind", "public"),
        ("Missing field: every field is required, even if it is null.", "record.election.trustees", MISSING),
        ("Number as text: the chain id is a number.", "chainId", str),
        ("Text as number: the election is a text.", "log.election", 1),
        ("Leading zero: a decimal number has one form.", "log.election", "01"),
        ("Huge election: its id has 256 bits.", "log.election", str(1 + (1 << 256))),
        ("Padded quantity: a hex number has one form.", "state.balance", "0x00"),
        ("Capital digits: hex digits are in lower case.", "log.leafHash", lambda old: "0x" + old[2:].upper()),
        ("Other prefix: bytes begin with 0x.", "block.header", lambda old: "00" + old[2:]),
        ("Odd digits: a byte has two.", "record.content", lambda old: old + "0"),
        ("Bytes as number: they are a text.", "record.content", 1),
        ("Negative time: it is at least 0.", "record.castAt", -1),
        ("Huge time: it has 48 bits.", "record.castAt", lambda old: old + (1 << 48)),
        ("Object as list: a proof is a list.", "log.inclusionProof", lambda old: dict.fromkeys(old)),
        ("List as object: a block is an object.", "block", lambda old: [*old.items()]),
        ("Third slot: a state proof has two.", "state.storageProof", lambda old: [*old, old[0]]),
    ]
    for why, path, value in wrong_values:
        group.invalid(why, changed(receipt, path, value))
    longer = make_ballot(1, 3)._replace(nullifier=make_ballot(1, 3).nullifier + b"!")
    fields = {"nullifier": data(longer.nullifier), "tracker": longer.tracker(None)}
    group.invalid(
        "Long nullifier: the leaf has 32 bytes of it, the tracker 33.",
        changed(receipt, "record", lambda old: old | fields),
    )
    group.invalid("Negative index: it is at least 0.", changed(anchor, "log.index", -1))
    group.invalid("Unknown field: a reader could believe it.", receipt | {"note": "Approved"})
    places = ("log", "block", "block.certificate", "validatorSets.0", "state", "state.storageProof.1", "record")
    for place in (*places, "record.election"):
        group.invalid(f"Unknown field in {place}: nothing proves it.", changed(receipt, f"{place}.note", "Approved"))
    group.invalid("Unknown field in an anchor: nothing proves it.", changed(anchor, "record.maker", "Acme"))
    group.invalid("Anchors of an unknown log: it is called anchors.", changed(anchor, "log.of", "products"))
    group.invalid("Head with a record: nothing proves it.", changed(world.head(1), "record", receipt["record"]))
    group.invalid("Head with an index: nothing proves it.", changed(world.head(1), "log.index", 3))
    return group


def _with_signatures(head: LogHead, digest: bytes) -> LogHead:
    seals = tuple(KEYS[one].sign(digest) for one in FIRST[:2])
    return replace(head, certificate=replace(head.certificate, seals=seals))


def _with_header(world: World, encode: Callable[[list[Any]], bytes]) -> Any:
    """A log head whose header is not well-formed, although a quorum has sealed its hash."""
    head = world.head(1)
    encoded = encode(list(rlp.decode(head.header.encoded)))
    sealed = _with_signatures(head, seal_digest(world.domain, head.header.number, 0, keccak256(encoded)))
    return changed(sealed, "block.header", data(encoded))


def seals() -> Group:
    group = Group("seals", GENESIS)
    world = young_world()
    head = world.head(1)
    header = head.header

    def sealed_by(sealers: Sequence[bytes], round_: int = 0, base: LogHead = head) -> LogHead:
        return replace(base, certificate=world.seal(base.header, sealers, round_))

    def with_seal(seal: bytes) -> Any:
        return changed(head, "block.certificate.seals.0", data(seal))

    group.valid("All: every validator may seal.", sealed_by(FIRST))
    group.valid("Later round: a block may be proposed again.", sealed_by(FIRST[1:], 5))
    group.invalid("None: nobody has sealed the block.", sealed_by(()))
    group.invalid("Too few: one of three is no quorum.", sealed_by(FIRST[:1]))
    group.invalid("Twice: one validator has sealed twice.", sealed_by(FIRST[:1] * 2))
    group.invalid("A stranger: one of two sealers is no validator.", sealed_by((FIRST[0], STRANGERS[0])))
    group.invalid("Another round: the seals are those of round 0.", changed(head, "block.certificate.round", 1))
    prepare = Statement(MessageKind.PREPARE, header.number, 0, header.hash).digest(world.domain)
    group.invalid("Only prepared: a PREPARE is no seal.", _with_signatures(head, prepare))
    elsewhere = World(OTHER_NETWORK).seal(header, FIRST[:2])
    group.invalid("For another network: the same keys have sealed it there.", replace(head, certificate=elsewhere))
    other_state = with_log(world, 1, 1, bytes(32)).head(1)
    group.invalid("Of another block: they cover the header.", replace(other_state, certificate=head.certificate))
    early = forked(world, miner=proposer(FIRST, header.number + 1, 2)).head(1)
    group.invalid("Out of turn: the proposer's round had not come.", sealed_by(FIRST[:2], 1, early))
    foreign = forked(world, miner=STRANGERS[0]).head(1)
    group.invalid("Proposed by a stranger: only validators propose.", sealed_by(FIRST[:2], 5, foreign))
    seal = head.certificate.seals[0]
    high_s = (signing.ORDER - int.from_bytes(seal[32:64], "big")).to_bytes(32, "big")
    group.invalid("High s: a seal has one form.", with_seal(seal[:32] + high_s + bytes([1 - seal[64]])))
    group.invalid("Parity as in Ethereum: it is 0 or 1, not 27 or 28.", with_seal(seal[:64] + bytes([27 + seal[64]])))
    for round_ in range(1, 5):  # each has another y: a checker may take a parity of 2 for either of the two roots
        odd = changed(sealed_by(FIRST[:2], round_), "block.certificate.seals.0", lambda old: old[:-1] + "2")
        group.invalid(f"Parity 2 in round {round_}: it is 0 or 1.", odd)
    group.invalid("Longer: a seal has 65 bytes.", with_seal(seal + b"\0"))
    group.invalid("Zeros: they are no signature.", with_seal(bytes(65)))
    group.invalid("Off the curve: no point has this x.", with_seal((5).to_bytes(32, "big") + seal[32:]))
    group.invalid("Header of 17 fields: it has 16.", _with_header(world, lambda old: rlp.encode([*old, b""])))
    group.invalid("Header with a list: it has none.", _with_header(world, lambda old: rlp.encode([*old[:15], []])))
    wordy = _with_header(world, lambda old: rlp.encode_list([*map(rlp.encode, old[:15]), b"\x81\x01"]))
    group.invalid("Header in another encoding: RLP has one.", wordy)
    group.invalid("Bytes after the header: RLP ends there.", _with_header(world, lambda old: rlp.encode(old) + b"\0"))
    return group


def validators() -> Group:
    group = Group("validators", GENESIS)
    world = small_world()
    receipt = world.receipt(make_ballot(1, 0), 0)
    head = receipt.head
    first, second, third = head.sets

    def having(*sets: ValidatorSet, sealers: Sequence[bytes] = EVERYBODY[2:4], base: LogHead = head) -> LogHead:
        """The head with these sets. Its round is late, so that any of the sealers' set may have proposed it."""
        header = replace(base.header, miner=sealers[0])
        return replace(base, sets=sets, header=header, certificate=world.seal(header, sealers, 9))

    group.valid("Two changes: from three validators to four, and to three others.", receipt)
    group.valid("Block of a change: the old validators seal it.", world.receipt(make_ballot(1, 3), 3, 4))
    group.valid("Three of four: that is a quorum.", having(first, second, sealers=EVERYBODY[:3]))
    group.invalid("Two of four: that is no quorum.", having(first, second, sealers=EVERYBODY[:2]))
    group.invalid("Former validators: the receipt shows that they left.", having(*head.sets, sealers=FIRST[:2]))
    group.invalid("No sets: nobody may seal.", having())
    group.invalid("No first set: the proof begins at block 0.", having(replace(second, certificate=None), third))
    group.invalid("Changes left out: the sealers were not among the first.", having(first, sealers=EVERYBODY[3:5]))
    group.invalid("Changes swapped: heights ascend.", having(first, third, second))
    again = replace(second, header=replace(second.header, miner=EVERYBODY[2]))
    again = replace(again, certificate=world.seal(again.header, EVERYBODY[2:4], 9))
    group.invalid("An earlier change last: heights ascend.", having(*head.sets, again, sealers=EVERYBODY[:3]))
    group.invalid("Block before a change: its sealers came later.", having(*head.sets, base=world.head(1, 5)))
    zero = replace(head, header=replace(head.header, number=0))
    group.invalid("Sealed block 0: only later blocks have seals.", having(first, sealers=FIRST[:2], base=zero))
    sealed_first = replace(first, certificate=world.seal(first.header, FIRST[:2]))
    group.invalid("First set with seals: nothing would check them.", having(sealed_first, second, third))
    group.invalid("Change without seals: nobody has agreed.", having(first, second, replace(third, certificate=None)))
    header = replace(second.header, extra_data=validators_hash(STRANGERS))
    theirs = STRANGERS[:2]
    for why, sets in {
        "Strangers elect themselves: they seal the change.": (
            first,
            ValidatorSet(header, world.seal(header, theirs), STRANGERS),
        ),
        "One validator elects strangers: that is no quorum.": (
            first,
            ValidatorSet(header, world.seal(header, FIRST[:1]), STRANGERS),
        ),
        "Strangers in a change: its header names others.": (first, replace(second, validators=STRANGERS)),
        "Strangers as first set: block 0 names others.": (replace(first, validators=STRANGERS),),
        "Home-made block 0: it has another hash.": (ValidatorSet(replace(header, number=0), None, STRANGERS),),
    }.items():
        group.invalid(why, having(*sets, sealers=theirs))
    header = replace(second.header, extra_data=keccak256(b""))
    nobody = replace(head, sets=(first, ValidatorSet(header, world.seal(header, FIRST[:2]), ())))
    group.invalid("Nobody: an empty set would need no seal.", changed(nobody, "block.certificate.seals", []))
    return group


def trust() -> Group:
    """What the user names: the network, a checkpoint, recovery points and overrides."""
    group = Group("trust", GENESIS)
    world = small_world()
    receipt = world.receipt(make_ballot(1, 0), 0)
    foreign = young_world(OTHER_NETWORK).receipt(make_ballot(1, 3), 3)
    group.invalid("Another network: it has the same validators.", foreign)
    group.invalid(
        "Renamed network: all else is another's.", changed(foreign, "genesisHash", data(receipt.head.genesis_hash))
    )
    young = young_world()
    head = young.head(1)
    group.invalid("False genesis hash: all else is true.", changed(head, "genesisHash", data(bytes(32))))
    group.invalid("False chain id: the seals cover it.", changed(head, "chainId", 7771))
    group.invalid(
        "False chain id and genesis file: the file has the true one.", changed(head, "chainId", 7771), chain_id=7770
    )
    digest = seal_digest(Domain(7771, head.genesis_hash), head.header.number, 0, head.header.hash)
    sealed = _with_signatures(replace(head, chain_id=7771), digest)
    group.invalid("Sealed false chain id: the user knows the true one.", sealed, chain_id=7770)

    branch = young_world(content=b"\1\0").receipt(make_ballot(1, 3, content=b"\1\0"), 3)
    change = data(world.headers[6].hash)
    group.valid("Checkpoint at the block: no seal needs trust.", receipt, checkpoint=data(receipt.head.header.hash))
    group.valid("Checkpoint at a change: only later seals need trust.", receipt, checkpoint=change)
    group.invalid("Checkpoint elsewhere: the receipt lacks it.", receipt, checkpoint=data(world.headers[-2].hash))
    group.valid("False history: without a checkpoint, nothing shows that former validators made it.", branch)
    group.invalid("False history and checkpoint: it lacks that block.", branch, checkpoint=change)

    def recovered(height: int, timestamp: int) -> Any:
        return replace(GENESIS, recoveries=(RecoveryPoint(height, timestamp),))

    number = head.header.number
    time = head.header.timestamp
    group.valid("Block at a recovery point: it was kept.", head, genesis=recovered(number, time + 1))
    group.valid("Block after a recovery: it is as young as the point.", head, genesis=recovered(number - 1, time))
    group.invalid("Lost block: a recovery point rules it out.", head, genesis=recovered(number - 1, time + 1))
    lost_change = recovered(5, world.headers[6].timestamp + 1)
    group.invalid("Lost change of validators: a later block rests on it.", receipt, genesis=lost_change)

    override = young.override(*STRANGERS)
    young.block()
    later = young.receipt(make_ballot(1, 3), 3)

    def signed(unsigned: Override, signers: Sequence[bytes] = STRANGERS) -> Any:
        unsigned = replace(unsigned, signatures=())
        return override_document(
            replace(unsigned, signatures=tuple(KEYS[one].sign(unsigned.digest) for one in signers))
        )

    group.valid("Override: the user accepts the new validators.", later, override=signed(override))
    group.invalid("No override: nobody has elected the sealers.", later)
    for why, false in {
        "Override of another network: its genesis hash differs.": signed(
            replace(override, domain=Domain(7770, bytes(32)))
        ),
        "Override after another block: its parent differs.": signed(replace(override, parent_hash=bytes(32))),
        "Override at another height: it is one too high.": signed(replace(override, height=override.height + 1)),
        "Override lacks a signature: all new validators sign.": signed(override, STRANGERS[:2]),
    }.items():
        group.invalid(why, later, override=false)
    return group


def _with_state_root(world: World, node: bytes) -> Any:
    """A log head whose sealed state has this root node."""
    header = forked(world, state_root=keccak256(node)).headers[-1]
    head = replace(world.head(1), header=header, certificate=world.seal(header, FIRST[:2]))
    return changed(head, "state.accountProof", [data(node)])


def heads() -> Group:
    group = Group("heads", GENESIS)
    world = young_world()
    world.create(2)
    head = world.head(1)
    true = head.storage
    false = with_log(world, 1, 4, bytes([7]) * 32).head(1)
    size, root = true.slots
    group.valid("Ballots: the head of an election's log.", head, shows=["election 1"])
    group.valid("Anchors: the head of the log of anchors.", world.head(None))
    group.valid("Empty: the election has no ballot yet.", world.head(2))
    group.invalid("Smaller: the slot has another size.", replace(head, size=4))
    group.invalid("Another root: the slot has the true one.", replace(head, root=false.root))
    claimed = replace(head, size=false.size, root=false.root)
    values = tuple(
        replace(slot, value=other.value) for slot, other in zip(true.slots, false.storage.slots, strict=True)
    )
    own_trie = replace(false.storage, account_proof=true.account_proof)
    for why, storage in {
        "False values: the slots' proofs show others.": replace(true, slots=values),
        "Slots of another trie: the account has another storage hash.": replace(true, slots=false.storage.slots),
        "Another storage hash: the account's proof shows the true one.": own_trie,
        "Another state: the header has another state root.": false.storage,
    }.items():
        group.invalid(why, replace(claimed, storage=storage))
    group.invalid("Another election: these are the slots of election 2.", replace(world.head(2), election=1))
    other_contract = world.prove(head.header, ELECTIONS, (0, 1))
    as_anchors = replace(head, election=None, size=other_contract.slots[0].value, root=bytes(32))
    group.invalid("Another contract: it is not that of the anchors.", replace(as_anchors, storage=other_contract))
    group.invalid(
        "False address: the proof is the contract's.", replace(head, storage=replace(true, address=bytes(20)))
    )
    group.invalid("False balance: the account's proof shows it.", replace(head, storage=replace(true, balance=1)))
    group.invalid("False value: the log's size is true.", changed(head, "state.storageProof.0.value", "0x4"))
    group.invalid("False key: the proof is the slot's.", changed(head, "state.storageProof.0.key", data(bytes(32))))
    group.invalid("Spare node: a proof has one form.", changed(head, "state.accountProof", lambda old: [*old, old[0]]))
    cut = tuple(replace(slot, value=0, proof=slot.proof[:-1]) for slot in (size, root))
    empty = replace(head, size=0, root=bytes(32), storage=replace(true, slots=cut))
    group.invalid("Cut proofs: they do not show that the slots are empty.", empty)
    leaf = [b"\x20" + keccak256(ELECTIONS), world.state().account(ELECTIONS).encoded()]
    group.valid("Only one account: the state's root node is a leaf.", _with_state_root(world, rlp.encode(leaf)))
    group.invalid("Malformed node: a leaf has two items.", _with_state_root(world, rlp.encode([*leaf, b""])))
    _, nodes = patricia.update(lambda _: None, patricia.EMPTY_ROOT, {bytes(32): b"a" * 40})
    group.invalid("No contract: the sealed state lacks it.", _with_state_root(world, *nodes.values()))
    return group


def growth() -> Group:
    """A monitor has seen the `earlier` head of a log, and now gets a later one with a consistency proof."""
    group = Group("growth", GENESIS)
    world = young_world()
    hashes = [log.leaf_hash(bytes([number])) for number in range(7)]

    def add(verdict: Any, why: str, old: Sequence[bytes], new: Sequence[bytes], proof: Sequence[bytes] = ()) -> None:
        before = with_log(world, 1, len(old), log.root(old))
        after = with_log(before, 1, len(new), log.root(new))
        verdict(why, after.head(1), earlier=before.head(1), consistency={"proof": list(map(data, proof))})

    proof = log.consistency_proof(3, 7, lambda level, index: log.root(hashes[index << level : (index + 1) << level]))
    add(group.valid, "Grown: four entries were added.", hashes[:3], hashes, proof)
    add(group.valid, "Unchanged: nothing was added.", hashes, hashes)
    add(group.invalid, "Shrunk: entries are gone.", hashes, hashes[:3])
    add(group.invalid, "Rewritten: the size is the same, but the order is not.", hashes, hashes[::-1])
    add(group.invalid, "Old entry changed: the proof fits only the new root.", hashes[2::-1], hashes, proof)
    add(group.invalid, "Proof of another log: it fits only the old root.", hashes[:3], hashes[::-1], proof)
    add(group.invalid, "Short proof: it lacks a hash.", hashes[:3], hashes, proof[:-1])
    return group
