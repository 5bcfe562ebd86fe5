# Read before jemalloc's own Makefile (see .cargo/config.toml), which would compile every file three times with full optimisation.
# Rust links only the position-independent library, and no profile keeps debug information.
override C_OBJS :=
override EXTRA_CFLAGS += -g0
# Nothing is built twice, so no file needs a list of its headers.
override CC_MM :=
# These objects only yield the names of the symbols to prefix.
%.sym.o: CFLAGS += -O0 -Dalways_inline=unused
