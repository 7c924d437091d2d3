import type { OptionTable } from '../base/option.ts'

/** Replication options of a stateful service. */
export const RANGE_OPTIONS = {
  replicas: {
    type: 'integer',
    default: 3,
    min: 1,
    max: 9,
    unit: 'count',
    sentence:
      'Number of voting replicas of each range: 1, 3, 5, 7 or 9. Capped by the number of nodes. If nodes differ, the highest applies.',
  },
} as const satisfies OptionTable
