/** A real control group with a memory limit and no swap. Creating one needs root. */
import { randomUUID } from 'node:crypto'
import { accessSync, constants, existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { readOrEmpty } from '../../src/process/cgroup.ts'
import { until } from './wait.ts'

const V1_GROUP = /^\d+:memory:(.*)$/m.exec(readOrEmpty('/proc/self/cgroup'))?.[1]
/** In v2, a group that has processes cannot limit its children, so the new group goes below the root. */
const PARENT = V1_GROUP === undefined ? '/sys/fs/cgroup' : join('/sys/fs/cgroup/memory', V1_GROUP)

export function canLimitMemory(): boolean {
  try {
    accessSync(PARENT, constants.W_OK)
    return V1_GROUP !== undefined || readOrEmpty(join(PARENT, 'cgroup.subtree_control')).includes('memory')
  } catch {
    return false
  }
}

export class MemoryCgroup {
  readonly #path = join(PARENT, `flockmq-test-${randomUUID()}`)
  readonly #sampler: NodeJS.Timeout
  #peakBytes = 0

  constructor(bytes: number) {
    mkdirSync(this.#path)
    const v1 = { 'memory.limit_in_bytes': bytes, 'memory.memsw.limit_in_bytes': bytes, 'memory.swappiness': 0 }
    for (const [file, value] of Object.entries({ 'memory.max': bytes, 'memory.swap.max': 0, ...v1 })) {
      if (existsSync(join(this.#path, file))) writeFileSync(join(this.#path, file), String(value))
    }
    this.#sampler = setInterval(() => {
      // The group's own statistics lag by up to two seconds.
      const statuses = this.#read('cgroup.procs')
        .split('\n')
        .map((pid) => readOrEmpty(`/proc/${pid}/status`))
      const kibibytes = statuses.map((status) => Number(/^RssAnon:\s*(\d+)/m.exec(status)?.[1] ?? 0))
      this.#peakBytes = Math.max(this.#peakBytes, ...kibibytes.map((each) => each * 1024))
    }, 20)
  }

  /** A prefix for `node main.js` that runs main.js in this group as the `flockmq` command, on the same Node.js. */
  get launcher(): string[] {
    return ['sh', '-c', 'echo $$ > "$0/cgroup.procs" && PATH="$(dirname "$1"):$PATH" && shift && exec "$@"', this.#path]
  }

  /** The number of processes that the kernel has killed for lack of memory. */
  get kills(): number {
    return Number(/^oom_kill (\d+)/m.exec(this.#read(V1_GROUP ? 'memory.oom_control' : 'memory.events'))![1])
  }

  /** Returns the most anonymous memory of one process since the last call. The kernel's own peak includes the page cache. */
  takePeakBytes(): number {
    const peak = this.#peakBytes
    this.#peakBytes = 0
    return peak
  }

  async remove(): Promise<void> {
    clearInterval(this.#sampler)
    await until('the control group is empty', () => this.#read('cgroup.procs') === '')
    rmdirSync(this.#path)
  }

  #read(file: string): string {
    return readFileSync(join(this.#path, file), 'utf8')
  }
}
