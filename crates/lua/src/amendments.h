/* Lua includes this file in each of its own (LUA_USER_H). It changes two things for which Lua has no setting. */

/*
 * luaS_newlstr hashes only every step-th byte of a long string, so jobs that differ in a few bytes all collide. Here each loop of
 * lstring.c begins with `hash_whole`. Outside luaS_newlstr, its arguments are the unused variables below.
 */
#ifdef lstring_c
#include <stdint.h>
#include <string.h>

static _Thread_local size_t step;
static unsigned int h;
static const char *const str;
static const size_t l;

/* Returns the step. Lua's loop is too slow for megabytes, so those are hashed here by words, and the loop then has nothing to do. */
static inline size_t hash_whole(unsigned int *hash, size_t former_step, const char *text, size_t bytes) {
    if (bytes <= 1024) return 1;
    if (former_step != SIZE_MAX) {
        uint64_t sum = bytes, word;
        for (size_t at = 0; at < bytes; at += 8) {
            memcpy(&word, text + (at + 8 < bytes ? at : bytes - 8), 8);
            sum = (sum ^ word) * 0x9e3779b97f4a7c15;
            sum ^= sum >> 32;
        }
        *hash = (unsigned int)(sum * 0x9e3779b97f4a7c15 >> 32);
    }
    return SIZE_MAX;
}

#define for(...) for (step = hash_whole(&h, step, str, l), __VA_ARGS__)
#endif

/*
 * Resuming a coroutine grows its stack outside any protected call, so a refused allocation would exit the process. Here the base
 * library gets that refusal as a stack that cannot grow.
 */
#ifdef lbaselib_c
LUA_API int(lua_checkstack)(lua_State *L, int size);
int luaD_rawrunprotected(lua_State *L, void (*run)(lua_State *L, void *data), void *data);

static void grow_stack(lua_State *L, void *size) {
    *(int *)size = lua_checkstack(L, *(int *)size);
}

static int try_grow_stack(lua_State *L, int size) {
    return luaD_rawrunprotected(L, grow_stack, &size) == 0 && size;
}

#define lua_checkstack(L, size) try_grow_stack(L, size)
#endif
