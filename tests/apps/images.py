"""The shop's images. Its own has what its Dockerfile would give it, without a build on each cluster."""

from dataclasses import replace
from pathlib import Path

from shoal.tools.demo.base_images import POSTGRES, PYTHON, REDIS
from worker.images.oci.config import ImageConfig

EXAMPLE = Path(__file__).parents[2] / "examples/shop"
SHOP = replace(
    PYTHON,
    name="shop",
    tag="latest",
    config=ImageConfig(entrypoint=("python3", "-u", "/shop.py"), env=PYTHON.config.env),
    programs=(EXAMPLE / "shop.py",),
)
IMAGES = (POSTGRES, REDIS, SHOP)
