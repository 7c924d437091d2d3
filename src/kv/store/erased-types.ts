import type { ApplyResult } from '../range/apply-result.ts'
import type { Coprocessor } from '../range/coprocessor.ts'
import type { Range } from '../range/range.ts'

// These aliases replace every type parameter with `unknown`. The store can use them for all services, because it never
// inspects a service's commands, responses, queries or effects. `Store.open` converts a service's types to these
// aliases.

export type ErasedCoprocessor = Coprocessor<unknown, unknown, unknown, unknown, unknown>
export type ErasedRange = Range<unknown, unknown, unknown, unknown, unknown>
export type ErasedResult = ApplyResult<unknown, unknown>
