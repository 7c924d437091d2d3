// `npm run fuzz`. A target runs in a worker thread, so that an endless loop or a full heap is reported with its seed.
import { readdirSync } from 'node:fs'
import { isMainThread, parentPort, Worker, workerData } from 'node:worker_threads'
import { Argument, Command, InvalidArgumentError } from 'commander'
import { type FuzzCounts, type FuzzTarget, fuzz } from './fuzz.ts'

interface Job {
  name: string
  first: number
  seeds: number
  /** Holds the seed that the worker is running, or 0 while it loads. */
  current: Int32Array
}

const INPUT_MS_MAX = 10_000
const HEAP_MIB_MAX = 256
/** Limit on the whole process, which also covers buffers outside the JavaScript heap. */
const RESIDENT_BYTES_MAX = 1024 * 1024 * 1024

async function work({ name, first, seeds, current }: Job): Promise<void> {
  const { target }: { target: FuzzTarget } = await import(`./targets/${name}.ts`)
  parentPort!.postMessage(await fuzz(target, { first, seeds, onSeed: (seed) => Atomics.store(current, 0, seed) }))
}

async function supervise(job: Job): Promise<FuzzCounts> {
  const resourceLimits = { maxOldGenerationSizeMb: HEAP_MIB_MAX }
  const worker = new Worker(new URL(import.meta.url), { workerData: job, resourceLimits })
  let watchdog: NodeJS.Timeout | undefined
  try {
    return await new Promise((resolve, reject) => {
      let last = { seed: 0, sinceMs: performance.now() }
      watchdog = setInterval(() => {
        const seed = Atomics.load(job.current, 0)
        if (seed !== last.seed) last = { seed, sinceMs: performance.now() }
        if (performance.now() - last.sinceMs > INPUT_MS_MAX) reject(new Error(`No result after ${INPUT_MS_MAX} ms`))
        if (process.memoryUsage.rss() > RESIDENT_BYTES_MAX) reject(new Error('The process uses more than 1 GiB'))
      }, 50)
      worker.on('message', resolve).on('error', reject)
      worker.on('exit', () => reject(new Error('The target never returned a result')))
    })
  } finally {
    clearInterval(watchdog)
    await worker.terminate()
  }
}

function positive(text: string): number {
  if (!/^[1-9]\d{0,8}$/.test(text)) throw new InvalidArgumentError('Expected an integer from 1 to 999999999.')
  return Number(text)
}

async function main(): Promise<void> {
  const all = readdirSync('test/faults/fuzz/targets').map((file) => file.replace(/\.ts$/, ''))
  const command = new Command('npm run fuzz --')
    .description(
      'Feed mutated files or replies to a reader. Each must give a result or a clear error, in bounded time and memory.',
    )
    .addArgument(new Argument('[targets...]', 'readers to test; all by default').choices(all))
    .option('--seeds <count>', 'inputs per target', positive, 10_000)
    .option('--first <seed>', 'first seed', positive, 1)
    .option('--seed <seed>', 'replay one input', positive)
    .parse()
  const { seeds, first, seed } = command.opts<{ seeds: number; first: number; seed?: number }>()
  for (const name of command.args.length > 0 ? command.args : all) {
    const current = new Int32Array(new SharedArrayBuffer(4))
    try {
      const range = seed === undefined ? { first, seeds } : { first: seed, seeds: 1 }
      const { accepted, rejected } = await supervise({ name, current, ...range })
      console.log(`${name}: ${accepted} accepted, ${rejected} rejected`)
    } catch (error) {
      console.error(error, `\n${name} failed. Replay it with: npm run fuzz -- ${name} --seed ${current[0] || first}`)
      process.exitCode = 1
    }
  }
}

await (isMainThread ? main() : work(workerData))
