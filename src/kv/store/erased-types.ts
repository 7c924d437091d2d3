import type { ApplyResult } from '../range/apply-result.ts'
import type { Coprocessor } from '../range/coprocessor.ts'
import type { Range } from '../range/range.ts'

// Aliases of a service's generic types, with every type parameter set to `unknown`. `Store.open` converts to them. That
// suffices because the store only passes a service's commands, responses, queries and effects along, and never inspects
// them.

export type ErasedCoprocessor = Coprocessor<unknown, unknown, unknown, unknown, unknown>
export type ErasedRange = Range<unknown, unknown, unknown, unknown, unknown>
export type ErasedResult = ApplyResult<unknown, unknown>
