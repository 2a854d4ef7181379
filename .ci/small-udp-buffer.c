// A library for LD_PRELOAD that caps socket buffers at 208 KiB, as Linux's default net.core.rmem_max
// and wmem_max do. A container cannot change those settings, and its host may have raised them.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <sys/socket.h>

static const int max_buffer_bytes = 212992;

int setsockopt(int fd, int level, int name, const void *value, socklen_t length) {
  // These options exceed the cap, and need a privilege that an ordinary process lacks.
  if (level == SOL_SOCKET && (name == SO_RCVBUFFORCE || name == SO_SNDBUFFORCE)) {
    errno = EPERM;
    return -1;
  }
  if (level == SOL_SOCKET && (name == SO_RCVBUF || name == SO_SNDBUF) && *(const int *)value > max_buffer_bytes)
    value = &max_buffer_bytes;
  typeof(setsockopt) *original = dlsym(RTLD_NEXT, "setsockopt");
  return original(fd, level, name, value, length);
}
