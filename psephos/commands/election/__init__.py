"""`psephos election`: `command` lists the actions, and the other modules carry them out.

The actions are in `create`, `manage`, `codes`, `mail`, `encrypt` and `verify`. `voterlist` and `votertable` read an
organiser's files, `letters` and `mailserver` write and send mail, `times` reads dates, and `working` explains a count.
"""
