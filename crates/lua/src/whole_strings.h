/*
 * Lua includes this file in each of its own (LUA_USER_H).
 *
 * luaS_newlstr hashes only every step-th byte of a long string, so jobs that differ in a few bytes all collide. Lua has no setting for
 * that. Here each loop of lstring.c begins by setting `step` to 1. In its other functions that name is the unused variable below.
 */
#ifdef lstring_c
static _Thread_local size_t step;
#define for(...) for (step = 1, __VA_ARGS__)
#endif
