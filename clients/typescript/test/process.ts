import { execFile } from "node:child_process";
import { promisify } from "node:util";

/** The environment of a child process, without the developer's settings for InsiDB and git's current repository. */
export function cleanEnv(extra: Record<string, string> = {}): NodeJS.ProcessEnv {
  const kept = Object.entries(process.env).filter(([name]) => !/^(INSIDB_|GIT_|NODE_TEST_)/.test(name));
  return { ...Object.fromEntries(kept), ...extra };
}

/** Runs a program to its end, and returns its standard output. Rejects if the exit code is not 0. */
export async function run(
  program: string,
  args: string[],
  options: { cwd?: string; env?: Record<string, string> } = {},
) {
  return (await promisify(execFile)(program, args, { cwd: options.cwd, env: cleanEnv(options.env) })).stdout;
}
