"""Two field names with the same XXH3 hash. orjson 3.13 parses one as the other, in one text and in all later ones."""

COLLIDING = tuple(2 * part + 16 * "p" for part in ("\u578cA\U000351d2", "!aaT$0a0"))
