"""`psephos election`: `command` lists the actions, and the other modules carry them out."""
