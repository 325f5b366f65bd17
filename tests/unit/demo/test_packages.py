"""Which packages a program needs, from what apt says of them."""

from collections.abc import Collection, Mapping

import pytest

from cluster.errors import Unavailable
from shoal.tools.demo.packages import Package, choose, parse

DEBIAN_13 = """\
Package: nginx
Version: 1.26.3-3+deb13u1
Depends: iproute2, libc6 (>= 2.38), libcrypt1 (>= 1:4.1.0), libssl3t64, zlib1g:amd64, nginx-common (= 1)
Section: httpd
Description-en: small, powerful
 Depends: this line belongs to the description

Package: libssl3t64
Depends: libc6 (>= 2.38), libzstd1 (>= 1.5.5), openssl-provider-legacy
Section: libs

Package: libzstd1
Depends: libc6 (>= 2.34)
Section: libs

Package: libc6
Depends: libgcc-s1 | libgcc1
Section: libs

Package: libgcc-s1
Depends: gcc-14-base (= 14.2.0-19), libc6 (>= 2.35)
Section: universe/libs

Package: gcc-14-base
Section: libs

Package: libcrypt1
Section: libs

Package: zlib1g
Section: libs

Package: iproute2
Depends: libbpf1
Section: net

Package: nginx-common
Section: httpd
"""


def catalogue(names: Collection[str]) -> Mapping[str, Package]:
    known = parse(DEBIAN_13)
    return {name: known[name] for name in names if name in known}


def test_a_program_comes_with_its_libraries_and_theirs() -> None:
    found = choose(["nginx"], catalogue, libraries=True)
    assert found == [
        "gcc-14-base", "libc6", "libcrypt1", "libgcc-s1", "libssl3t64", "libzstd1", "nginx", "zlib1g"
    ]  # fmt: skip
    assert choose(["nginx"], catalogue, libraries=False) == ["nginx"]


def test_a_package_may_have_another_name_here() -> None:
    assert choose(["nginx", "nginx-core|nginx"], catalogue, libraries=False) == ["nginx"]


def test_a_package_that_apt_does_not_know_is_named() -> None:
    with pytest.raises(Unavailable, match="apt knows no package docker-registry or registry"):
        choose(["docker-registry|registry"], catalogue, libraries=False)
