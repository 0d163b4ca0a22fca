/** A timer with a longer delay fires at once. */
const DELAY_MS_MAX = 2 ** 31 - 1;

/** Calls `action` after `ms`, or never if that is infinite. Returns a function that cancels the call. */
export function schedule(ms: number, action: () => void, { keepsProcessAlive = true } = {}): () => void {
  let timer: ReturnType<typeof setTimeout>;
  const start = (left: number) => {
    timer =
      left > DELAY_MS_MAX
        ? setTimeout(start, DELAY_MS_MAX, left - DELAY_MS_MAX)
        : setTimeout(action, Math.max(left, 0));
    if (!keepsProcessAlive) (timer as { unref?: () => void }).unref?.();
  };
  start(ms);
  return () => clearTimeout(timer);
}

/** Calls `action` when `signal` aborts, or now if it has. Returns a function that cancels the call. */
export function onAbort(signal: AbortSignal | undefined, action: () => void): () => void {
  if (signal?.aborted) action();
  else signal?.addEventListener("abort", action, { once: true });
  return () => signal?.removeEventListener("abort", action);
}

/** Resolves after `ms`, or as soon as `signal` aborts. */
export async function sleep(ms: number, signal?: AbortSignal): Promise<void> {
  let wake = () => {};
  const woken = new Promise<void>((resolve) => (wake = resolve));
  const cancels = [schedule(ms, wake), onAbort(signal, wake)];
  await woken;
  for (const cancel of cancels) cancel();
}
