/**
 * Returns a function that schedules `work` through `defer`. Calls that come before `work` starts are merged into that
 * one run.
 */
export function coalesce(defer: (callback: () => void) => void, work: () => void): () => void {
  let isScheduled = false
  const run = () => {
    isScheduled = false
    work()
  }
  return () => {
    if (isScheduled) return
    isScheduled = true
    defer(run)
  }
}
