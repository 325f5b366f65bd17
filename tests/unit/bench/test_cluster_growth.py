"""The leader's cost of one thing does not grow with what else is in the cluster."""

from bench.cluster_growth import QUICK, growths


def test_nothing_grows_faster_than_its_own_work() -> None:
    grown = [str(each) for each in growths(*QUICK) if each.ratio > each.allowed]
    assert not grown, "\n".join(grown)
