import type { ApplyResult } from '../range/apply-result.ts'
import type { Coprocessor } from '../range/coprocessor.ts'
import type { Range } from '../range/range.ts'

// Service types whose type parameters are erased to `unknown` by `Store.open`. The store needs no more, because it
// never inspects a service's commands, responses, queries or effects. It only passes them between the service's client,
// coprocessor and observer.

export type ErasedCoprocessor = Coprocessor<unknown, unknown, unknown, unknown, unknown>
export type ErasedRange = Range<unknown, unknown, unknown, unknown, unknown>
export type ErasedResult = ApplyResult<unknown, unknown>
