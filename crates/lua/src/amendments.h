/* Lua includes this file in each of its own (LUA_USER_H). It changes two things for which Lua has no setting. */

/*
 * luaS_newlstr hashes only every step-th byte of a long string, so jobs that differ in a few bytes all collide. Here each loop of
 * lstring.c begins by setting `step` to 1. In its other functions that name is the unused variable below.
 */
#ifdef lstring_c
static _Thread_local size_t step;
#define for(...) for (step = 1, __VA_ARGS__)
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
