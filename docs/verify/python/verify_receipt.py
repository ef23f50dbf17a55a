"""Verifies Psephos receipts without using any Psephos code.

It needs only eth-account (keccak, secp256k1), rlp, and trie (state proofs):
    pip install eth-account rlp trie
    python verify_receipt.py receipt.json 0xGENESIS_HASH [0xCHECKPOINT_HASH]

A program imports `verify_receipt` from this file instead.

The file is the receipt of a ballot, an anchor or a product, or the head of a log. GENESIS_HASH is the only input that
you must trust. Get it from the network's operators, not from the receipt. A ballot's receipt names
its tracker: compare that with the one that you saw when you voted. The exit code is 0 if the file is valid, and 1 if
it is not. A product's proof without its anchor's receipt gets no verdict: exit code 3.

This script knows no recovery points, so it accepts the receipt of a block that a recovery has lost. If the network's
genesis.json lists `recoveries`, use `psephos verify --genesis` as well.

One risk remains: a quorum of former validators could sign a forged chain. To guard against this, get a recent block
hash from another source, and pass it as the checkpoint. Blocks up to the checkpoint then cannot be forged.
"""

import json
import re
import sys
from base64 import b64encode
from collections.abc import Callable
from hashlib import sha256
from typing import Any

import rlp
from eth_account import Account
from eth_utils import keccak
from trie import HexaryTrie

Say = Callable[[str], None]  # gets a line for each step
Join = Callable[[bytes, bytes], bytes]  # hashes two nodes into their parent

# A seal (a secp256k1 signature) is valid only if its s value does not exceed this limit.
HALF_ORDER = 0x7FFFFFFFFFFFFFFFFFFFFFFFFFFFFFFF5D576E7357A4501DDFE92F46681B20A0
ORDER = 2**252 + 27742317777372353535851937790883648493  # of Ed25519's group, in which secret ballots are encrypted
ELECTIONS, ANCHORS, TRUSTEES = (b"psephos" + bytes(12) + bytes([last]) for last in (1, 2, 4))

# Document schemas, called forms here. Every field must occur exactly once, and unknown fields are refused.
# Each value has only one valid encoding.
DATA, HASH, ADDRESS = "0x[0-9a-f]*", "0x[0-9a-f]{64}", "0x[0-9a-f]{40}"
QUANTITY, DECIMAL, PLAIN = "0x(0|[1-9a-f][0-9a-f]{0,63})", "0|[1-9][0-9]{0,77}", "[0-9a-f]{64}"
TEXT = r"[^\ud800-\udfff]*"  # no lone surrogate, which UTF-8 cannot encode
CERTIFICATE = {"round": int, "seals": ["0x[0-9a-f]{130}"]}
STATE = {
    "address": ADDRESS,
    "balance": QUANTITY,
    "nonce": QUANTITY,
    "codeHash": HASH,
    "storageHash": HASH,
    "accountProof": [DATA],
    "storageProof": [{"key": HASH, "value": QUANTITY, "proof": [DATA]}],
}
HEAD = {
    "format": "psephos-(receipt|log-head)",
    "version": int,
    "chainId": int,
    "genesisHash": HASH,
    "state": STATE,
    "block": {"header": DATA, "certificate": CERTIFICATE},
    "validatorSets": [{"header": DATA, "certificate": (CERTIFICATE,), "validators": [ADDRESS]}],
}
ENTRY = {"index": int, "leafHash": HASH, "inclusionProof": [HASH]}
ANCHOR = {"batchId": HASH, "merkleRoot": HASH, "leafCount": DECIMAL, "algorithm": r"[\x00-\x7f]*"}
KINDS = ["open", "sealed", "secret", "signed"]  # indexed by the kind byte of a leaf
ANSWER = object()  # a list of numbers, or an object with a number for each of some names
BALLOT = {"nullifier": HASH, "recordId": HASH, "castAt": int, "kind": "|".join(KINDS), "content": DATA}
BALLOT |= {
    "tracker": TEXT,
    "answers": ([ANSWER],),
    "election": {"definition": TEXT, "state": STATE, "trustees": (STATE,)},
}
TREE_PROOF = {
    "format": "psephos-tree-proof",
    "version": int,
    "algorithm": TEXT,
    "leaf": (TEXT,),
    "leaf_hash": PLAIN,
    "index": int,
    "tree_size": int,
    "proof": [PLAIN],
    "root": PLAIN,
}


class NoVerdict(ValueError):
    """Nothing in a document is false, but it lacks a part without which it proves nothing."""


def must(holds: object, what: str) -> None:
    if not holds:
        raise ValueError(what)


def raw(text: str) -> bytes:
    return bytes.fromhex(text.removeprefix("0x"))


def number(data: bytes) -> int:
    return int.from_bytes(data, "big")


def word(value: int) -> bytes:
    return value.to_bytes(32, "big")


def form_of(document: Any) -> Any:
    """Return the form (schema) that the document must match. Exits if the document is not a JSON object."""
    must(isinstance(document, dict), "the document is not a JSON object")
    if document.get("format") == "psephos-tree-proof":
        return TREE_PROOF
    if document.get("format") == "psephos-product-receipt":
        anchor = form_of(document.get("anchor"))
        return {"format": "psephos-product-receipt", "version": int, "proof": TREE_PROOF, "anchor": anchor}
    anchors = isinstance(document.get("log"), dict) and document["log"].get("of") == "anchors"
    log = {"of": "anchors|ballots", "size": int, "root": HASH} | ({} if anchors else {"election": DECIMAL})
    if document.get("format") == "psephos-log-head":
        return HEAD | {"log": log}
    return HEAD | {"log": log | ENTRY, "record": (ANCHOR if anchors else BALLOT,)}


def check_form(value: Any, form: Any, name: str) -> None:
    """Check that a value matches a form.

    A form is `int`, a regular expression, `[form]` for a list, `(form,)` for a nullable value, or `{name: form}` for
    an object.
    """
    if isinstance(form, tuple):
        if value is not None:
            check_form(value, form[0], name)
    elif form is ANSWER:
        check_form(list(value.values()) if isinstance(value, dict) else value, [int], name)
    elif form is int:
        must(type(value) is int and 0 <= value < 1 << 53, f"{name} is not a whole number")
    elif isinstance(form, str):
        must(isinstance(value, str) and re.fullmatch(form, value), f"{name} has the wrong form")
        # A pattern that matched pairs of digits would need memory for each pair.
        must(form != DATA or len(value) % 2 == 0, f"{name} has an odd number of digits")
    elif isinstance(form, list):
        must(isinstance(value, list), f"{name} is no list")
        for at, item in enumerate(value):
            check_form(item, form[0], f"{name}[{at}]")
    else:
        must(isinstance(value, dict) and value.keys() == form.keys(), f"{name} has a missing or unknown field")
        for key in form:
            check_form(value[key], form[key], f"{name}.{key}")
        must(value.get("version", 1) == 1, f"{name} is not of version 1")


def refuse_duplicates(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    must(len(dict(pairs)) == len(pairs), "an object has the same name twice")
    return dict(pairs)


def proven(root: bytes, key: bytes, proof: list[str]) -> bytes:
    """Return a key's value in a secure trie, or b"" if the key is missing. Exits if the proof has unused nodes."""
    nodes = [raw(node) for node in proof]
    trie = HexaryTrie({keccak(node): node for node in nodes}, root)
    way = [rlp.encode(node) for node in trie.get_proof(keccak(key))]
    must([node for at, node in enumerate(way) if at == 0 or len(node) >= 32] == nodes, "a proof has extra nodes")
    return bytes(trie.get(keccak(key)))


class Header:
    """A header in London's format. Its hash covers all 16 fields. extraData is the hash of the next validator set."""

    def __init__(self, encoded: str) -> None:
        fields = rlp.decode(raw(encoded))
        must([type(field) for field in fields] == [bytes] * 16, "a header must have sixteen fields")
        self.hash = keccak(raw(encoded))
        self.miner, self.state_root, self.number, self.extra_data = fields[2], fields[3], number(fields[8]), fields[12]


def check_seals(
    header: Header, certificate: dict[str, Any], validators: list[bytes], chain_id: int, genesis: bytes
) -> None:
    """Check that the block is final: its hash must be signed by a quorum of the validator set at that height."""
    round_, count = certificate["round"], len(validators)
    statement = rlp.encode([3, chain_id, genesis, header.number, round_, header.hash])
    digest = keccak(b"\x19psephos" + statement)
    signers = set()
    for seal in map(raw, certificate["seals"]):
        must(seal[64] < 2 and number(seal[32:64]) <= HALF_ORDER, "a seal has a high s or an invalid y parity")
        signers.add(raw(Account._recover_hash(digest, signature=seal[:64] + bytes([seal[64] + 27]))))
    must(len(signers) == len(certificate["seals"]), f"a validator sealed block {header.number} twice")
    must(signers <= set(validators), f"a non-validator sealed block {header.number}")
    must(3 * len(signers) >= 2 * count, f"only {len(signers)} of {count} validators sealed block {header.number}")
    turn = (validators.index(header.miner) - header.number) % count if header.miner in validators else round_ + 1
    must(turn <= round_, f"block {header.number} was proposed out of turn")


def check_block(receipt: dict[str, Any], genesis: bytes, checkpoint: str | None) -> Header:
    """Check every change of the validators, from block 0 to the receipt's block. Returns the receipt's block."""
    must(raw(receipt["genesisHash"]) == genesis, "the receipt belongs to another network")
    block = Header(receipt["block"]["header"])
    validators: list[bytes] = []
    height, named = -1, [block.hash]
    for one in receipt["validatorSets"]:
        header = Header(one["header"])
        must(height < header.number < block.number, "the sets of validators are out of order")
        must((height < 0) == (one["certificate"] is None), "each validator set except the first needs a certificate")
        if height < 0:
            must(header.hash == genesis, "the first header is not that of block 0")
        else:
            check_seals(header, one["certificate"], validators, receipt["chainId"], genesis)
        validators = [raw(address) for address in one["validators"]]
        must(keccak(b"".join(validators)) == header.extra_data, f"block {header.number} names other validators")
        height = header.number
        named.append(header.hash)
    check_seals(block, receipt["block"]["certificate"], validators, receipt["chainId"], genesis)
    must(checkpoint is None or raw(checkpoint) in named, "the receipt does not contain the checkpoint")
    return block


def struct_at(key: int, mapping: int) -> int:
    """The first slot of a struct in a Solidity mapping."""
    return number(keccak(word(key) + word(mapping)))


def read_slots(state: dict[str, Any], block: Header, contract: bytes, slots: list[int]) -> list[int]:
    """Check a proof of a contract's storage slots against the block's state, and return their values."""
    account = [int(state["nonce"], 16), int(state["balance"], 16), raw(state["storageHash"]), raw(state["codeHash"])]
    must(raw(state["address"]) == contract, "the state proof is for the wrong contract")
    must(proven(block.state_root, contract, state["accountProof"]) == rlp.encode(account), "the account is not proven")
    must([raw(one["key"]) for one in state["storageProof"]] == list(map(word, slots)), "wrong storage slots")
    values = [int(one["value"], 16) for one in state["storageProof"]]
    for one, value in zip(state["storageProof"], values, strict=True):
        found = proven(raw(state["storageHash"]), raw(one["key"]), one["proof"])
        must(found == (rlp.encode(value) if value else b""), "a slot's value is not proven")
    return values


def check_log(receipt: dict[str, Any], block: Header) -> None:
    """Check the log's size and root against the block's state. The log's contract stores them in two slots."""
    log = receipt["log"]
    contract, base = (ANCHORS, 0) if log["of"] == "anchors" else (ELECTIONS, struct_at(int(log["election"]), 1))
    found = read_slots(receipt["state"], block, contract, [base, base + 1])
    must(found == [log["size"], number(raw(log["root"]))], "the log's size or root is not proven")


def climb(index: int, size: int, digest: bytes, proof: list[str], join: Join) -> bytes:
    """Compute the root from a leaf's inclusion proof (RFC 9162, 2.1.3.2)."""
    fn, sn = index, size - 1
    must(fn <= sn, "the index is outside the tree")
    for sibling in map(raw, proof):
        must(sn > 0, "the inclusion proof is too long")
        if fn % 2 or fn == sn:
            digest = join(sibling, digest)
            while fn % 2 == 0 and fn:
                fn, sn = fn // 2, sn // 2
        else:
            digest = join(digest, sibling)
        fn, sn = fn // 2, sn // 2
    must(sn == 0, "the inclusion proof is too short")
    return digest


def sha(data: bytes) -> bytes:
    return sha256(data).digest()


# How each algorithm hashes a leaf and joins two nodes. Only SAFE is safe to use: see docs/reference/receipt-format.md.
SAFE = "rfc6962-sha256"
TREES: dict[str, tuple[Callable[[bytes], bytes], Join]] = {
    SAFE: (lambda leaf: sha(b"\x00" + leaf), lambda left, right: sha(b"\x01" + left + right)),
    "sha256-sorted-pairs": (sha, lambda left, right: sha(min(left, right) + max(left, right))),
    "sha256-hex-pipe": (sha, lambda left, right: sha(f"{left.hex()}|{right.hex()}".encode())),
    "sha256-doubled-last": (sha, lambda left, right: sha(left + right)),
    "sha256-promoted-last": (sha, lambda left, right: sha(left + right)),
    "bitcoin-sha256d": (lambda leaf: sha(sha(leaf)), lambda left, right: sha(sha(left + right))),
}


def check_product(proof: dict[str, Any], say: Say) -> None:
    """Check that the product is in the batch."""
    name, index, size = proof["algorithm"], proof["index"], proof["tree_size"]
    must(name in TREES, f"the algorithm {name!r} is unknown")
    hash_leaf, join = TREES[name]
    leaf_hash = raw(proof["leaf_hash"])
    must(proof["leaf"] is None or hash_leaf(proof["leaf"].encode()) == leaf_hash, "the leaf's hash does not match")
    is_interior = name == "sha256-hex-pipe" and re.fullmatch(r"(?i)[0-9a-f]{64}\|[0-9a-f]{64}", proof["leaf"] or "")
    must(not is_interior, "the leaf is an interior node, not a product")
    if name not in (SAFE, "sha256-sorted-pairs", "sha256-promoted-last"):  # the others repeat a level's lone last node
        levels = (size - 1).bit_length()
        must(index < size and len(proof["proof"]) == levels, "the proof has the wrong length")
        size = 1 << levels
    must(climb(index, size, leaf_hash, proof["proof"], join) == raw(proof["root"]), "the proof leads to another root")
    unsafe = "" if name == SAFE else " (unsafe)"
    product = "a product that the file does not name" if proof["leaf"] is None else f"the product {proof['leaf']!r}"
    say(f"{product} is leaf {index} of a batch of {proof['tree_size']}, {name}{unsafe}")


def leaf(receipt: dict[str, Any]) -> bytes:
    """Encode the receipt's record as a leaf of the log."""
    log, record = receipt["log"], receipt["record"]
    if log["of"] == "anchors":
        text = record["algorithm"].encode()
        parts = [
            b"\x02",
            raw(record["batchId"]),
            raw(record["merkleRoot"]),
            int(record["leafCount"]).to_bytes(8, "big"),
        ]
    else:
        text = raw(record["content"])
        must(record["castAt"] < 1 << 48, "the ballot's time is too large")
        kind = record["castAt"].to_bytes(6, "big") + bytes([KINDS.index(record["kind"])])
        parts = [b"\x01", word(int(log["election"])), raw(record["nullifier"]), raw(record["recordId"]), kind]
    head = b"\x01" + receipt["chainId"].to_bytes(8, "big") + raw(receipt["genesisHash"])
    return head + b"".join(parts) + len(text).to_bytes(4, "big") + text


def fingerprint(data: bytes) -> str:
    return b64encode(sha(data)).decode().rstrip("=")


def compact(value: Any) -> bytes:
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False).encode()


def belenios_text(definition: dict[str, Any], key: int, packed: bytes) -> bytes:
    """Restore Belenios' JSON of a packed secret ballot (docs/reference/protocol.md). Validators check its proofs."""
    questions = [
        {"answers": names, **({"blank": True} if one["blank"] else {})}
        | {"min": one["min"], "max": one["max"], "question": one["title"]}
        if one["type"] == "choose"
        else {"type": "NonHomomorphic", "value": {"answers": names, "question": one["title"]}}
        for one in definition["questions"]
        for names in [[option["name"] for option in one["options"]]]
    ]
    election = {"version": 1, "description": definition["description"], "name": definition["title"], "group": "Ed25519"}
    election |= {"public_key": word(key)[::-1].hex(), "questions": questions, "uuid": definition["uuid"]}
    words = [packed[at : at + 32][::-1].hex() for at in range(0, len(packed), 32)]

    def take(count: int) -> list[str]:
        return [words.pop(0) for _ in range(count)]

    context = [fingerprint(compact(election)), *take(1)]
    sizes = [1 if "type" in one else len(one["answers"]) + ("blank" in one) for one in questions]
    marks = [[take(2) for _ in range(size)] for size in sizes]
    claims = []  # for each question: the prefix and the commitments of each proof
    for one, pairs, total in zip(questions, marks, [take(0 if "type" in one else 2) for one in questions], strict=True):
        if "type" in one:  # it ranks or scores: its one proof comes after those of the questions that choose
            claims.append([])
            continue
        whole, allowed = ",".join(map(",".join, pairs)), one["max"] - one["min"] + 1
        shapes = [("prove", [",".join(pair)], 2) for pair in pairs]
        blank = [("bproof1", [whole], allowed + 1), ("bproof0", [whole], 2)]
        shapes += blank if "blank" in one else [("prove", [whole, ",".join(total)], allowed)]
        claims.append([("|".join([name, *context, *about, ""]), take(2 * count)) for name, about, count in shapes])
    late = {at: take(1) for at, one in enumerate(questions) if "type" in one}
    (signature,) = take(1)

    def proof(prefix: str, commitments: list[str]) -> list[dict[str, str]]:
        """A proof's last challenge is left out, since all its challenges add up to a hash."""
        count = len(commitments) // 2 or 1
        challenges = [int(text, 16) for text in take(count - 1)]
        challenges.append((number(sha((prefix + ",".join(commitments)).encode())) - sum(challenges)) % ORDER)
        return [{"challenge": str(challenge), "response": str(int(take(1)[0], 16))} for challenge in challenges]

    answers = []
    for pairs, own in zip(marks, claims, strict=True):
        proofs = [proof(*claim) for claim in own]
        answer = {"choices": [{"alpha": a, "beta": b} for a, b in pairs], "individual_proofs": proofs[: len(pairs)]}
        answers.append(answer | dict(zip(("overall_proof", "blank_proof"), proofs[len(pairs) :], strict=False)))
    for at, commitments in late.items():
        ((alpha, beta),) = marks[at]
        prefix = "|".join(["raweg", *context, f"{election['public_key']},{alpha},{beta}", ""])
        answers[at] = {"choices": {"alpha": alpha, "beta": beta}, "proof": proof(prefix, commitments)[0]}
    ballot = {"election_uuid": election["uuid"], "election_hash": context[0], "credential": context[1]}
    signed = fingerprint(compact(ballot := ballot | {"answers": answers}))
    return compact(ballot | {"signature": {"hash": signed, "proof": proof(f"sig|{signed}|", [signature])[0]}})


def check_ballot(record: dict[str, Any], election: int, block: Header, say: Say) -> None:
    """Check the election's definition and key against the block's state. They give the ballot's answers and tracker."""
    paper, base, content, kind = record["election"], struct_at(election, 1), raw(record["content"]), record["kind"]
    digest, secrecy = read_slots(paper["state"], block, ELECTIONS, [base + 4, base + 6])
    must(sha(paper["definition"].encode()) == word(digest), "the election's definition is not proven")
    must((kind == "secret") == (paper["trustees"] is not None), "only a secret ballot has, and needs, a trustees' key")
    definition, answers = json.loads(paper["definition"]), None
    must((kind == "secret") == (definition["kinds"] == "secret"), "the election takes no ballot of this kind")
    if kind in ("open", "signed"):
        marks, answers = iter(content[64:] if kind == "signed" else content), []
        for one in definition["questions"]:
            row = {at: mark for at in range(-one["blank"], len(one["options"])) if (mark := next(marks)) and at >= 0}
            named = {one["options"][at]["name"]: mark for at, mark in row.items()}
            answers.append(list(row) if one["type"] == "choose" else named)
    if kind == "secret":  # an election that is older than any key uses the first one, whose number is in slot 2
        ceremony = secrecy % 2**64 or int(paper["trustees"]["storageProof"][0]["value"], 16)
        _, key = read_slots(paper["trustees"], block, TRUSTEES, [2, struct_at(ceremony, 4) + 2])
        if secrecy >> 232:  # since version 2 of the rules
            definition["description"] += f"\n\nDefinition: 0x{digest:064x}"
        content = belenios_text(definition, key, content)
    elif kind != "signed":
        content = raw(record["nullifier"]) + raw(record["recordId"]) + content
        must(not content.startswith(b'{"election_uuid":"'), "the ballot has borrowed the tracker of a secret ballot")
    must((record["tracker"], record["answers"]) == (fingerprint(content), answers), "wrong tracker or answers")
    tracked = f"the {kind} ballot with the tracker {record['tracker']}"
    say(f"the entry is {tracked} and the answers {json.dumps(answers)}, in election {election}")
    if kind in ("open", "sealed"):  # the gateway may have copied a signed ballot's bytes, which needs Ed25519 to see
        say("this kind of tracker proves nothing about a ballot that was cast with a code: use `psephos verify`")
    if definition["revote"]:
        say("voters may vote again in this election: a later ballot may have replaced this one")


def check_receipt(receipt: dict[str, Any], genesis: bytes, checkpoint: str | None, say: Say) -> None:
    """Check the receipt of a ballot or an anchor, or the head of a log."""
    block = check_block(receipt, genesis, checkpoint)
    say(f"block {block.number} is final: 0x{block.hash.hex()}")
    check_log(receipt, block)
    log = receipt["log"]
    subject = f"election {log['election']}" if "election" in log else "anchors"
    say(f"the log of {subject} has size {log['size']}, root {log['root']}")
    if receipt["format"] == "psephos-log-head":
        return
    root = climb(log["index"], log["size"], raw(log["leafHash"]), log["inclusionProof"], TREES[SAFE][1])
    must(root == raw(log["root"]), "the inclusion proof does not lead to the root")
    say(f"the log's entry {log['index']} has the leaf hash {log['leafHash']}")
    if receipt["record"] is not None:
        must(sha(b"\x00" + leaf(receipt)) == raw(log["leafHash"]), "the record does not match the leaf hash")
        if "election" in log:
            check_ballot(receipt["record"], int(log["election"]), block, say)
        else:
            say(f"the entry is this record: {json.dumps(receipt['record'])}")


def check_match(proof: dict[str, Any], anchor: dict[str, Any]) -> None:
    """Check that the anchor belongs to the product's batch."""
    record = anchor.get("record") or {}
    must(record and anchor["log"]["of"] == "anchors", "the anchor's receipt is missing")
    same = raw(record["merkleRoot"]) == raw(proof["root"]) and record["leafCount"] == str(proof["tree_size"])
    must(same, "the anchor is for another batch")
    must(record["algorithm"] not in TREES or record["algorithm"] == proof["algorithm"], "the algorithms are different")


def explain(data: bytes, genesis_hash: str, checkpoint: str | None, say: Say) -> dict[str, Any]:
    """Check the bytes of any kind of document, and return it. Raises ValueError unless it is valid."""
    try:
        must(len(data) <= 16 << 20, "the file has more than 16 MiB")
        # eth-account raises Python's recursion limit, so deep nesting would crash the process.
        outside_texts = b"".join(re.sub(rb"\\.", b"", data).split(b'"')[::2])
        must(outside_texts.count(b"[") + outside_texts.count(b"{") <= 20_000, "the file has too many lists and objects")
        document = json.loads(data.decode(), object_pairs_hook=refuse_duplicates)
        check_form(document, form_of(document), "the document")
        if document["format"] == "psephos-tree-proof":
            check_product(document, say)
        elif document["format"] == "psephos-product-receipt":
            check_product(document["proof"], say)
            check_receipt(document["anchor"], raw(genesis_hash), checkpoint, say)
            check_match(document["proof"], document["anchor"])
        else:
            check_receipt(document, raw(genesis_hash), checkpoint, say)
    except Exception as error:  # each library has its own errors for a false proof
        raise ValueError(f"the receipt is invalid: {error}") from error
    if document["format"] == "psephos-tree-proof":
        raise NoVerdict("no verdict: the anchor's receipt is missing, and anybody can make up a batch and its proof")
    return document


def verify_receipt(data: bytes, genesis_hash: str, checkpoint: str | None = None) -> dict[str, Any]:
    """Check the bytes of a receipt of a ballot, an anchor or a product, and return it. Raises ValueError."""
    document = explain(data, genesis_hash, checkpoint, lambda _: None)
    must(document["format"].endswith("-receipt"), f"a {document['format']} does not show that a record is final")
    return document


def main(file: str, genesis_hash: str, checkpoint: str | None = None) -> None:
    with open(file, "rb") as opened:
        data = opened.read()
    encoding = "utf-16" if data[:2] in (b"\xff\xfe", b"\xfe\xff") else "utf-8-sig"  # as Windows may have saved it
    try:
        explain(data.decode(encoding).encode(), genesis_hash, checkpoint, print)
    except ValueError as error:
        print("".join(filter(str.isprintable, str(error))), file=sys.stderr)  # it may quote the file
        sys.exit(3 if isinstance(error, NoVerdict) else 1)
    print("the receipt is valid")


if __name__ == "__main__":
    main(*sys.argv[1:])
