// The page for a path that leads nowhere. The frame loads a script for each page, and this one has nothing to do.
