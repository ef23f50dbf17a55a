"""Tells a product that a spreadsheet has damaged, exactly as `portal/static/lib/products.js` does."""

import re

_ROUNDED = re.compile(r"-?[0-9]([.,][0-9]+[Ee]\+?|[Ee]\+)[0-9]+")  # like 4.00638E+12 or 4E+12; 12E4567 is a serial
# A formula's error, in any language, or a column that was too narrow.
_FAILED = re.compile(r"#(N/[ABD]|NV|[^a-z1-9 !?]+[!?]|##+)|Err:[0-9]{3}")
_MONTH = "(Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)"
# Excel makes 12-Mar of 3-12. pandas appends .0 to all numbers of a column that has a gap.
_CONVERTED = re.compile(rf"[0-9][0-9]?-{_MONTH}|{_MONTH}-[0-9][0-9]|[0-9]{{5,}}[.,]00?")
_AS_TEXT = "Format the column as text, enter or import the true numbers again, and save the file"


def damage_of(product: object) -> str | None:
    """What is wrong with a product (a text, or a row of cells), and the cure; None if it looks sound."""
    if product is None or (isinstance(product, str) and not product.strip()):
        return "the product's cell is empty. Fill it in, or delete the line"
    row = list(product.values()) if isinstance(product, dict) else product
    cells = row if isinstance(row, list) else [row]
    for cell in cells:
        text = cell.strip() if isinstance(cell, str) else ""
        if _ROUNDED.fullmatch(text):
            return f"'{text[:80]}' looks like a number that a spreadsheet has rounded. {_AS_TEXT}"
        if len(cells) == 1 and _CONVERTED.fullmatch(text):  # a whole row may well have a date or a price
            return f"'{text[:80]}' looks like a number that a spreadsheet has made a date or a decimal. {_AS_TEXT}"
        if _FAILED.fullmatch(text):
            return f"'{text[:80]}' looks like a spreadsheet's error. Correct the cell, and save the file"
    return None
