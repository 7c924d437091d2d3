/** The arguments of `npm run test:all`. */
import { parseArgs } from 'node:util'

export class UsageError extends Error {}

const OPTIONS = {
  minutes: { type: 'string' },
  shard: { type: 'string', default: '1/1' },
  results: { type: 'string', default: 'test/suite/results' },
  again: { type: 'boolean', default: false },
  status: { type: 'boolean', default: false },
  'save-durations': { type: 'boolean', default: false },
  help: { type: 'boolean', short: 'h', default: false },
}

export const USAGE = `Usage: npm run test:all -- [SUBJECT or PATH]... [OPTION]...
Run the checks, and the test files that have no result for the current tree.

  --minutes N       start no further files after N minutes
  --shard K/N       run only part K of N parts of about equal duration
  --again           also run the files that have a result
  --status          run nothing, and only report
  --results DIR     keep the results in DIR (default: ${OPTIONS.results.default})
  --save-durations  afterwards, copy the durations of passed files to test/suite/durations.json

With one of Vitest's options, or with FILE:LINE, all named tests run and nothing is recorded.
Exit code: 0 if all have passed, 1 if one has failed, 2 for wrong arguments, 3 if some are left.`

/** `vitestArgs` is null unless one of the options is Vitest's. It then has all arguments from the first option on. */
export function optionsOf(args) {
  const { values, positionals, tokens } = parseArgs({ args, options: OPTIONS, strict: false, tokens: true })
  const given = tokens.filter(({ kind }) => kind === 'option')
  const foreign = given.find(({ name }) => !Object.hasOwn(OPTIONS, name))
  if (foreign !== undefined) {
    // Vitest has an option --shard too.
    const own = given.find(({ name }) => Object.hasOwn(OPTIONS, name) && name !== 'shard')
    if (own !== undefined) throw new UsageError(`${own.rawName} cannot be combined with ${foreign.rawName}`)
    return { subjects: args.slice(0, given[0].index), vitestArgs: args.slice(given[0].index) }
  }
  for (const { name, rawName, value } of given) {
    const takesValue = OPTIONS[name].type === 'string'
    if (takesValue !== (value !== undefined)) throw new UsageError(`${rawName} takes ${takesValue ? 'a' : 'no'} value`)
  }
  const minutes = Number(values.minutes ?? Number.POSITIVE_INFINITY)
  if (!(minutes > 0)) throw new UsageError(`--minutes needs a number above 0, not "${values.minutes}"`)
  const [shard, shards] = /^(\d{1,3})\/(\d{1,3})$/.exec(values.shard)?.slice(1).map(Number) ?? []
  if (!(shard >= 1 && shard <= shards)) {
    throw new UsageError(`--shard needs K/N with 1 <= K <= N <= 999, not "${values.shard}"`)
  }
  return { ...values, subjects: positionals, vitestArgs: null, minutes, shard, shards }
}
