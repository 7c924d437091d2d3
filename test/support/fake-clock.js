// Preloaded into a node's process (`--import`). It shifts the wall clock of that process by the number of milliseconds in
// the file that FAKE_CLOCK_FILE names, and prints each new offset once it applies. The monotonic clock is left alone.
// FAKE_UPTIME sets the machine's uptime at the start of the process, in seconds.
import { readFileSync } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import os from 'node:os'
import { isMainThread } from 'node:worker_threads'

const POLL_MS = 20
const RealDate = Date
let offsetMs = 0

function poll() {
  const text = readFileSync(process.env.FAKE_CLOCK_FILE, 'utf8')
  if (text === '' || Number(text) === offsetMs) return
  offsetMs = Number(text)
  process.stdout.write(`clock offset ${offsetMs}\n`)
}

if (isMainThread) {
  const now = () => RealDate.now() + offsetMs
  globalThis.Date = new Proxy(RealDate, {
    construct: (target, args, newTarget) => Reflect.construct(target, args.length === 0 ? [now()] : args, newTarget),
    get: (target, name) => (name === 'now' ? now : Reflect.get(target, name)),
  })
  if (process.env.FAKE_UPTIME) {
    os.uptime = () => Number(process.env.FAKE_UPTIME) + performance.now() / 1_000
    syncBuiltinESMExports()
  }
  poll()
  setInterval(poll, POLL_MS).unref()
}
