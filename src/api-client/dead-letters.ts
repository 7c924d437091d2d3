/** The operations on dead letters, which are the same under each of several paths. */
import type { Operation, Result } from './contract.ts'

type PathIn<Name> = Name extends `GET ${infer Path}dead-letters` ? `${Path}dead-letters` : never

export type DeadLetterPath = PathIn<Operation>

/** A client casts any path to this one, so that the compiler checks its calls. A path ignores parameters that it lacks. */
export type TypedPath = '/tenants/{tenant}/declared-groups/{name}/dead-letters'

export type DeadLetterPage = Result<`GET ${TypedPath}`>
