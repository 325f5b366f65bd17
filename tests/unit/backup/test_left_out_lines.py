"""Set-aside copies don't bury the other parts that a backup has left out."""

from manager.backup.manifest import Manifest, Missing, Stored
from manager.data.copies import SET_ASIDE_COPY
from shoal.backup.run import result_of


def test_all_set_aside_copies_share_one_line() -> None:
    copies = (Missing(f"local v{number} host1", f"volume v{number}", SET_ASIDE_COPY) for number in range(14))
    left_out = (*copies, Missing("bind", "bind mount /srv", "no backup has folders"))
    manifest = Manifest(id="b", cluster_id="c", time=1, state=Stored("s", 1, "d"), left_out=left_out)
    bind, set_aside = result_of(manifest, damaged=False).left_out
    assert "/srv" in bind
    assert "14" in set_aside
