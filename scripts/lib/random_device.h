// scripts/rocksdb includes this before RocksDB's sources when it compiles them with zig. In zig's C++ library,
// std::random_device reads /dev/urandom, so a node would abort in a chroot without that file. This one asks the kernel.
#include <random>
#include <unistd.h>

namespace std {
struct kernel_random_device {
  using result_type = random_device::result_type;

  result_type operator()() const {
    result_type value = 0;
    return getentropy(&value, sizeof value) == 0 ? value : random_device{}();
  }
};
}  // namespace std

#define random_device kernel_random_device
