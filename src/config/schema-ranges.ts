import type { OptionTable } from '../base/options/option.ts'

/** Replication options of a stateful service. */
export const RANGE_OPTIONS = {
  replicas: {
    type: 'integer',
    default: 3,
    min: 1,
    max: 9,
    unit: 'count',
    sentence:
      'Number of voting replicas of each range: 1, 3, 5, 7 or 9. Capped by the number of nodes. The cluster stores one value, and lowers it only when all nodes agree.',
  },
} as const satisfies OptionTable
