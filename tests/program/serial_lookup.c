/* Serializes getaddrinfo. nss_wrapper loads its hosts file without a lock, so a concurrent lookup can miss a name. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <pthread.h>

typedef int lookup(const char *, const char *, const struct addrinfo *, struct addrinfo **);

int getaddrinfo(const char *node, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    pthread_mutex_lock(&lock);
    int result = ((lookup *)dlsym(RTLD_NEXT, "getaddrinfo"))(node, service, hints, found);
    pthread_mutex_unlock(&lock);
    return result;
}
