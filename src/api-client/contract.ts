/** The types of every operation, derived from the routes. Clients import only types from here, and so load no server code. */

import type { ParamsIn } from '../api/define-route.ts'

/** `features/operations.ts` adds `route`, the union of all routes, by declaration merging. */
// biome-ignore lint/suspicious/noEmptyInterface: only an interface can be merged
export interface Registered {}

type Route = Registered['route']
type TypesByName = { [Types in NonNullable<Route['types']> as Types['name']]: Types }
type TypesOf<Name extends Operation> = TypesByName[Name]

/** The name of an operation: its method and path. */
export type Operation = keyof TypesByName

/** The JSON response of an operation. For an event stream, the data of each event by event name. */
export type Result<Name extends Operation> = TypesOf<Name>['result']

/** One server-sent event. Its name determines the type of its data. */
export type StreamEvent<Name extends Operation> = {
  [Event in keyof Result<Name>]-?: { event: Event; data: Result<Name>[Event] }
}[keyof Result<Name>]

export type Body<Name extends Operation> = Sent<TypesOf<Name>['body']>

export type Query<Name extends Operation> = QueryWith<TypesOf<Name>['query'], TypesOf<Name>['requiredQuery']>
type QueryWith<All, Names> = { [Key in keyof All]?: Sent<All[Key]> | null | undefined } & {
  [Key in keyof All & Names]-?: Sent<NonNullable<All[Key]>>
}

/** The path parameters, query and body of a call. */
export type Input<Name extends Operation> = Name extends unknown
  ? Part<'params', Record<ParamsIn<Name>, string>> &
      Part<'query', Query<Name>> &
      Part<'body', Body<Name>> &
      ScopeOf<Name>
  : never

/** A part of the input is required if one of its fields is, and is not allowed if it has no fields. */
type Part<Key extends string, Value> = [keyof Value] extends [never]
  ? { [_ in Key]?: never }
  : Record<never, never> extends Value
    ? { [_ in Key]?: Value }
    : { [_ in Key]: Value }

/** If the operation also exists under `/tenants/{tenant}`, a tenant in `scope` selects that one. */
type ScopeOf<Name> = Name extends `${infer Method} ${infer Path}`
  ? `${Method} /tenants/{tenant}${Path}` extends Operation
    ? { scope?: string | null | undefined }
    : { scope?: never }
  : never

/** A value as a client passes it. An optional field may be undefined, because it is then omitted. */
type Sent<Value> = Value extends Blob | Uint8Array
  ? Value
  : Value extends readonly (infer Item)[]
    ? readonly Sent<Item>[]
    : Value extends object
      ? { [Key in keyof Value]: Sent<Value[Key]> | (undefined extends Value[Key] ? undefined : never) }
      : Value

type DeadLetterPathIn<Name> = Name extends `GET ${infer Path}dead-letters` ? `${Path}dead-letters` : never

/** The paths of dead letters. Each has the same operations below it. */
export type DeadLetterPath = DeadLetterPathIn<Operation>

/** A client casts any of those paths to this one, so that the compiler checks its calls. A path ignores parameters that it lacks. */
export type TypedPath = '/tenants/{tenant}/declared-groups/{name}/dead-letters'

export type DeadLetterPage = Result<`GET ${TypedPath}`>
