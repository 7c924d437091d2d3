/** `large-queues`: what a very large backlog must survive on three nodes, and whether its costs grow with its size. */
import { type Command, Option } from 'commander'
import { STAMP_BYTES } from '../../../../src/loadgen/codec.ts'
import { integerFrom, positive } from '../../../harness/arguments.ts'
import { table } from '../../../harness/report.ts'
import { checkDisk } from './disk.ts'
import type { PhaseResult } from './meter.ts'
import { BEFORE_RESTORE, PHASES, Trial, type TrialOptions } from './trial.ts'
import { verdicts } from './verdicts.ts'

const SHAPES = {
  one: { messages: 50_000_000, queues: 1, payload: 64 },
  many: { messages: 10_000_000, queues: 100_000, payload: 1_000 },
}
/** These phases mostly wait, so they have no rate to compare. */
const UNCOMPARED: readonly string[] = ['restart', 'rest', 'delete', BEFORE_RESTORE]

type Shape = (typeof SHAPES)['one']

interface Given extends Partial<Shape>, Omit<TrialOptions, keyof Shape | 'awaitsSpace'> {
  shape: keyof typeof SHAPES
  /** False with `--no-tenth`. */
  tenth: boolean
}

const collect = (one: string, all: string[]) => [...all, one]
const print = (text: string) => void process.stdout.write(`${text}\n`)

export function largeQueuesCommand(program: Command): void {
  const shapes = 'one: 50 million messages of 64 bytes in one queue; many: 10 GB in 100,000 queues'
  program
    .command('large-queues')
    .description('copy, restart, back up, delete, restore and drain a very large backlog on three nodes')
    .addOption(new Option('--shape <name>', shapes).choices(Object.keys(SHAPES)).default('one'))
    .option('--messages <n>', "messages in all queues together (default: the shape's)", positive)
    .option('--queues <n>', "queues (default: the shape's)", positive)
    .option('--payload <bytes>', "payload size (default: the shape's)", integerFrom(STAMP_BYTES))
    .option('--members <n>', 'read each queue through a shared subscription with this many members', positive, 0)
    .addOption(new Option('--phases <names...>', 'phases after the fill').choices(PHASES).default(PHASES))
    .option('--no-tenth', 'do not first run a tenth of the size, for comparison')
    .option('--down <seconds>', 'how long the killed node stays down', integerFrom(0), 10)
    .option('--rest <seconds>', 'how long the ranges must stay unchanged', positive, 40)
    .option('--set <key=value>', 'FlockMQ setting (repeatable)', collect, [])
    .option('--node-option <flag>', 'Node.js flag for FlockMQ (repeatable)', collect, [])
    .option('--checkout <directory>', 'measure this checkout with a built FlockMQ instead')
    .action(run)
}

async function run(given: Given): Promise<void> {
  const options: TrialOptions = { ...SHAPES[given.shape], ...given, awaitsSpace: true }
  const { phases, messages, queues } = options
  if (phases.includes('restore') && !phases.includes('backup'))
    throw new Error('The phase restore needs the phase backup')
  if (phases.includes('delete') && phases.includes('drain') && !phases.includes('restore'))
    throw new Error('After the phase delete, the phase drain needs the phase restore')
  checkDisk(options)
  let tenth: PhaseResult[] = []
  if (given.tenth) {
    const size = { messages: Math.ceil(messages / 10), queues: Math.ceil(queues / 10) }
    // The restore must meet the same queues at both sizes.
    const needed = phases.filter((each) => each === 'delete' || !UNCOMPARED.includes(each))
    tenth = await Trial.run({ ...options, ...size, phases: needed, awaitsSpace: false }, print)
    tenth = tenth.filter(({ name, failure }) => !UNCOMPARED.includes(name) || failure !== null)
  }
  const all = verdicts(await Trial.run(options, print), tenth)
  const rows = all.map(({ requirement, result, isMet }) => [requirement, result, isMet ? 'met' : 'MISSED'])
  print(table(['requirement', 'result', 'verdict'], rows))
  if (!all.every(({ isMet }) => isMet)) process.exitCode = 1
}
