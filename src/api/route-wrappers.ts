import { BrokerError } from '../base/errors.ts'
import type { NodeNames } from '../cluster/node-names.ts'
import type { MetaSettings } from '../kv/controller/meta-settings.ts'
import type { ApiRoute } from './index.ts'

type Wrapper = <Result>(handle: () => Result | Promise<Result>) => Promise<Result>

/** Makes each route that `requires` a feature gate refuse its requests while that gate is closed. */
export function withGateChecks(routes: readonly ApiRoute[], meta: Pick<MetaSettings, 'requireGate'>): ApiRoute[] {
  return routes.map((route) => {
    const { requires } = route
    if (requires === undefined) return route
    return wrapped(route, (handle) => meta.requireGate(requires.gate, requires.problem).then(handle))
  })
}

/** Wraps HTTP API routes so that their error messages show node names instead of node ids. */
export function withNodeNamesInErrors(routes: readonly ApiRoute[], names: Pick<NodeNames, 'replaceIds'>): ApiRoute[] {
  const withNames: Wrapper = async (handle) => {
    try {
      return await handle()
    } catch (error) {
      if (!(error instanceof BrokerError)) throw error
      const message = names.replaceIds(error.message)
      throw message === error.message ? error : new BrokerError(error.code, message, { cause: error })
    }
  }
  return routes.map((route) => wrapped(route, withNames))
}

function wrapped(route: ApiRoute, wrapper: Wrapper): ApiRoute {
  if ('handle' in route) return { ...route, handle: (request) => wrapper(() => route.handle(request)) }
  if ('download' in route) return { ...route, download: (request) => wrapper(() => route.download(request)) }
  return { ...route, stream: (request, sink) => wrapper(() => route.stream(request, sink)) }
}
