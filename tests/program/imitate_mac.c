/* Imitates a Mac: 127.0.0.1 is the only loopback address, and no file's path ends with $MISSING_FILE. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <netinet/in.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

int bind(int socket, const struct sockaddr *address, socklen_t length) {
    if (address->sa_family == AF_INET) {
        in_addr_t ip = ntohl(((const struct sockaddr_in *)address)->sin_addr.s_addr);
        if (ip != INADDR_LOOPBACK && ip != INADDR_ANY) {
            errno = EADDRNOTAVAIL;
            return -1;
        }
    }
    return ((__typeof__(bind) *)dlsym(RTLD_NEXT, "bind"))(socket, address, length);
}

/* Rust's standard library reads a file's metadata with this function. */
int statx(int directory, const char *path, int flags, unsigned mask, struct statx *found) {
    const char *missing = getenv("MISSING_FILE");
    /* It also passes a null pointer, to test whether the call is available. */
    const char *volatile name = path;
    if (missing && name && strlen(name) >= strlen(missing) && !strcmp(name + strlen(name) - strlen(missing), missing)) {
        errno = ENOENT;
        return -1;
    }
    return ((__typeof__(statx) *)dlsym(RTLD_NEXT, "statx"))(directory, path, flags, mask, found);
}
