import type { ApplyResult } from '../range/apply-result.ts'
import type { Coprocessor } from '../range/coprocessor.ts'
import type { Range } from '../range/range.ts'

// The store handles all services alike, and never inspects their commands, responses, queries or effects. It therefore
// uses these aliases, in which every type parameter is `unknown`. `Store.open` converts a service's types to them.

export type ErasedCoprocessor = Coprocessor<unknown, unknown, unknown, unknown, unknown>
export type ErasedRange = Range<unknown, unknown, unknown, unknown, unknown>
export type ErasedResult = ApplyResult<unknown, unknown>
