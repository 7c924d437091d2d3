import type { ApplyResult } from '../range/apply-result.ts'
import type { Coprocessor } from '../range/coprocessor.ts'
import type { Range } from '../range/range.ts'

// The store never inspects a service's commands, responses, queries or effects: it only passes them between the
// service's client, coprocessor and observer. `Store.open` erases their types, and the rest of the store uses these.

export type ErasedCoprocessor = Coprocessor<unknown, unknown, unknown, unknown, unknown>
export type ErasedRange = Range<unknown, unknown, unknown, unknown, unknown>
export type ErasedResult = ApplyResult<unknown, unknown>
