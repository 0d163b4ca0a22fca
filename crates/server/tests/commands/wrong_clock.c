/* A wall clock that is $WRONG_CLOCK_SECONDS ahead for as long as the file $WRONG_CLOCK exists. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
  static int (*of_the_system)(clockid_t, struct timespec *);
  if (!of_the_system) of_the_system = dlsym(RTLD_NEXT, "clock_gettime");
  int result = of_the_system(clock, time);
  if (clock == CLOCK_REALTIME && access(getenv("WRONG_CLOCK"), F_OK) == 0) time->tv_sec += atoll(getenv("WRONG_CLOCK_SECONDS"));
  return result;
}
