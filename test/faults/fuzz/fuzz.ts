import * as fc from 'fast-check'
import { BrokerError } from '../../../src/base/errors.ts'

/** A reader of untrusted files or replies. Each module in `targets/` exports one as `target`. */
export interface FuzzTarget {
  /** Returns valid inputs, which the fuzzer mutates. */
  samples(): Uint8Array[] | Promise<Uint8Array[]>
  /** Reads one input. It rejects a bad one by throwing a `BrokerError`; any other error is a finding. */
  run(input: Buffer): unknown
}

const EDITS_MAX = 6
/** Byte sequences that often sit on a boundary of a binary or text format. */
const TOKENS = [
  ...['00', 'ff', '80', 'ffffffff', '7fffffff', '00000000', 'ffffffffffffffffff01', 'efbbbf', 'c0'].map((hex) => {
    return Buffer.from(hex, 'hex')
  }),
  ...['\n', '\r\n', ' ', '\t', '"', ',', ':', '#', '+', '/', '$', '${', '%', '-1', '1e999', '99999999999999999999']
    .concat('[', '{', 'null', '[]', '{}', '*a', '__proto__', 'constructor')
    .map((text) => Buffer.from(text)),
]

/** Returns the input of a seed: one of the samples with a few random edits. */
export async function mutate(samples: readonly Uint8Array[], seed: number): Promise<Buffer> {
  const numbers = await fc.sample(fc.noBias(fc.nat()), { seed, numRuns: 2 + 5 * EDITS_MAX })
  const below = (limit: number) => numbers.pop()! % Math.max(1, limit)
  let input: Buffer = Buffer.from(samples[below(samples.length)]!)
  for (let edits = 1 + below(EDITS_MAX); edits > 0; edits--) input = edit(input, below)
  return input
}

function edit(input: Buffer, below: (limit: number) => number): Buffer {
  const at = below(input.length)
  const splice = (start: number, end: number, bytes: Uint8Array = Buffer.alloc(0)) => {
    return Buffer.concat([input.subarray(0, start), bytes, input.subarray(end)])
  }
  const token = TOKENS[below(TOKENS.length)]!
  const lineEnd = input.indexOf('\n', at) + 1 || input.length
  switch (below(10)) {
    case 0:
      return input.subarray(0, at)
    case 1:
      return splice(at, at + 1 + below(16))
    case 2:
      return splice(at, at, token)
    case 3:
      return splice(at, at + token.length, token)
    case 4: {
      const from = below(input.length)
      return splice(at, at, input.subarray(from, from + 1 + below(64)))
    }
    case 5:
      return splice(input.lastIndexOf('\n', at) + 1, lineEnd)
    case 6:
      // Replace the last word of a line, which is the value in most text formats.
      return splice(input.lastIndexOf(' ', Math.max(0, lineEnd - 1)) + 1, Math.max(at, lineEnd - 1), token)
    default:
      return splice(at, at + 1, Buffer.of((input[at] ?? 0) ^ (1 << below(8))))
  }
}

export interface FuzzCounts {
  accepted: number
  rejected: number
}

/** Runs a target on the inputs of consecutive seeds. Throws at the first error that is not a `BrokerError`. */
export async function fuzz(
  target: FuzzTarget,
  { seeds, first = 1, onSeed }: { seeds: number; first?: number; onSeed?: (seed: number) => void },
): Promise<FuzzCounts> {
  const samples = await target.samples()
  const counts = { accepted: 0, rejected: 0 }
  for (let seed = first; seed < first + seeds; seed++) {
    onSeed?.(seed)
    try {
      await target.run(await mutate(samples, seed))
      counts.accepted++
    } catch (cause) {
      if (!(cause instanceof BrokerError)) throw new Error(`Seed ${seed} caused an unexpected error`, { cause })
      counts.rejected++
    }
  }
  return counts
}
