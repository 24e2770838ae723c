"""The patches with which a claim watches the commit of a transaction that the application owns.

The deprecated claim without `work` depends on them. A claim with `work` uses them only for what follows its work in the
application's transaction. They override private methods of the libraries, so do not extend them to further ones.
"""
