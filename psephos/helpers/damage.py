"""Tells a product that a spreadsheet has damaged, exactly as `portal/static/lib/products.js` does."""

import re

_ROUNDED = re.compile(r"-?[0-9]([.,][0-9]+[Ee]\+?|[Ee]\+)[0-9]+")  # like 4.00638E+12 or 4E+12; 12E4567 is a serial
_FAILED = re.compile(r"#(N/A|NV|[A-Z/0]+[!?]|##+)")  # a formula's error, or a column that was too narrow


def damage_of(product: object) -> str | None:
    """What is wrong with a product (a text, or a row of cells), and the cure; None if it looks sound."""
    if product is None or (isinstance(product, str) and not product.strip()):
        return "the product's cell is empty. Fill it in, or delete the line"
    row = list(product.values()) if isinstance(product, dict) else product
    for cell in row if isinstance(row, list) else [row]:
        text = cell.strip() if isinstance(cell, str) else ""
        if _ROUNDED.fullmatch(text):
            return (
                f"'{text[:80]}' looks like a number that a spreadsheet has rounded. "
                "Format the column as text, enter or import the true numbers again, and save the file"
            )
        if _FAILED.fullmatch(text):
            return f"'{text[:80]}' looks like a spreadsheet's error. Correct the cell, and save the file"
    return None
