import { formatNumber } from '../../../harness/report.ts'
import type { PhaseResult, Verdict } from './meter.ts'

/** A rate may be this many times lower, and the memory this many times higher, than at a tenth of the size. */
const GROWTH_MAX = 1.5

/** Judges each phase of the full size, and compares it with the same phase of the tenth. */
export function verdicts(full: readonly PhaseResult[], tenth: readonly PhaseResult[]): Verdict[] {
  const failedTenths = tenth.filter(({ failure }) => failure !== null)
  return [
    ...failedTenths.map((result) => ({ ...completion(result), requirement: `${result.name}, at a tenth` })),
    ...full.flatMap((result) => {
      const small = tenth.find(({ name, failure }) => name === result.name && failure === null)
      return [
        completion(result),
        ...result.verdicts,
        ...(small && result.failure === null ? growth(result, small) : []),
      ]
    }),
  ]
}

function completion({ name, failure, seconds }: PhaseResult): Verdict {
  return {
    requirement: name,
    result: failure === null ? `${formatNumber(seconds)} s` : 'failed',
    isMet: failure === null,
  }
}

function growth(full: PhaseResult, tenth: PhaseResult): Verdict[] {
  const ratios = {
    'time per message': full.seconds / full.messages / (tenth.seconds / tenth.messages),
    memory: full.memoryMib / tenth.memoryMib,
  }
  return Object.entries(ratios).map(([what, ratio]) => ({
    requirement: `${full.name}: ${what}, against a tenth`,
    result: ratio.toFixed(2),
    isMet: ratio <= GROWTH_MAX,
  }))
}
