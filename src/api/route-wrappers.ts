import { BrokerError } from '../base/errors.ts'
import type { NodeNames } from '../cluster/node-names.ts'
import type { MetaSettings } from '../kv/controller/meta-settings.ts'
import type { ApiRoute } from './index.ts'

type Wrapper = <Result>(handle: () => Result | Promise<Result>) => Promise<Result>

/** Makes each route refuse its requests until what it `requires` is met. */
export function withGateChecks(
  routes: readonly ApiRoute[],
  meta: Pick<MetaSettings, 'requireFormed' | 'requireGate'>,
): ApiRoute[] {
  return routes.map((route) => {
    const { requires } = route
    if (requires === undefined) return route
    const { gate, problem } = requires
    const met = () => (gate === undefined ? meta.requireFormed(problem) : meta.requireGate(gate, problem))
    return wrapped(route, (handle) => met().then(handle))
  })
}

/** Wraps HTTP API routes so that their errors show node names instead of node ids, also those within a result. */
export function withNodeNamesInErrors(routes: readonly ApiRoute[], names: Pick<NodeNames, 'replaceIds'>): ApiRoute[] {
  const withNames: Wrapper = async (handle) => {
    try {
      return withNamedErrors(await handle(), names)
    } catch (error) {
      if (!(error instanceof BrokerError)) throw error
      const message = names.replaceIds(error.message)
      throw message === error.message ? error : new BrokerError(error.code, message, { cause: error })
    }
  }
  return routes.map((route) => wrapped(route, withNames))
}

/** Replaces the ids in a result's own fields `error` and `…Error`, and in the errors of its `silent` nodes. */
function withNamedErrors<Result>(result: Result, names: Pick<NodeNames, 'replaceIds'>): Result {
  let named = result
  for (const key in result) {
    const value: unknown = result[key]
    if (typeof value === 'string' && /^error$|Error$/.test(key)) named = { ...named, [key]: names.replaceIds(value) }
    else if (key === 'silent' && Array.isArray(value) && value.length > 0)
      named = { ...named, silent: value.map((node) => withNamedErrors(node, names)) }
  }
  return named
}

function wrapped(route: ApiRoute, wrapper: Wrapper): ApiRoute {
  if ('handle' in route) return { ...route, handle: (request) => wrapper(() => route.handle(request)) }
  if ('download' in route) return { ...route, download: (request) => wrapper(() => route.download(request)) }
  return { ...route, stream: (request, sink) => wrapper(() => route.stream(request, sink)) }
}
