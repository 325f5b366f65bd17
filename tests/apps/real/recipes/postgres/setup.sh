# The base has no JIT compiler, and an outdated package brings parts of it back.
rm -rf /usr/lib/postgresql/*/lib/bitcode /usr/lib/postgresql/*/lib/llvmjit* /usr/share/postgresql/*/man
