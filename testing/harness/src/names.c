/* A getaddrinfo that knows the names in the file $NAMES alone, and no name server. The first line says how many
   milliseconds each lookup takes; the others are a name and its address each. */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <dlfcn.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

typedef int lookup(const char *, const char *, const struct addrinfo *, struct addrinfo **);

static int is_literal(const char *host) {
  unsigned char number[16];
  return !host || inet_pton(AF_INET, host, number) == 1 || inet_pton(AF_INET6, host, number) == 1;
}

int getaddrinfo(const char *host, const char *service, const struct addrinfo *hints, struct addrinfo **result) {
  lookup *of_the_system = dlsym(RTLD_NEXT, "getaddrinfo");
  if (is_literal(host)) return of_the_system(host, service, hints, result);
  char name[64], address[64];
  unsigned delay_ms = 0;
  int is_found = 0;
  FILE *names = fopen(getenv("NAMES"), "r");
  if (!names) return EAI_FAIL;
  if (fscanf(names, "%u", &delay_ms) != 1) delay_ms = 0;
  while (!is_found && fscanf(names, "%63s %63s", name, address) == 2) is_found = !strcmp(name, host);
  fclose(names);
  usleep(delay_ms * 1000);
  return is_found ? of_the_system(address, service, hints, result) : EAI_AGAIN;
}
