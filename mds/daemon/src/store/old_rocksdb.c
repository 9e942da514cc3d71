/*
 * The destructor of `rocksdb::Options` refers to this function, which Debian 12's RocksDB 7.8 lacks. It is called only
 * for a write buffer manager, and the store creates none. The definition is weak so that a newer static library can
 * replace it; stable Rust cannot express that.
 */
#include <stdlib.h>

__attribute__((weak)) void rocksdb_write_buffer_manager_destroy(void *manager) {
    (void)manager;
    abort();
}
