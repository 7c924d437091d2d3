import type { NodeNames } from '../admin/node-names.ts'
import { BrokerError } from '../base/errors.ts'
import type { ApiRoute } from './index.ts'

/** Wraps HTTP API routes so that their error messages show node names instead of node ids. */
export function withNodeNamesInErrors(routes: readonly ApiRoute[], names: Pick<NodeNames, 'replaceIds'>): ApiRoute[] {
  const withNames = async <Result>(handle: () => Result | Promise<Result>): Promise<Result> => {
    try {
      return await handle()
    } catch (error) {
      if (!(error instanceof BrokerError)) throw error
      const message = names.replaceIds(error.message)
      throw message === error.message ? error : new BrokerError(error.code, message, { cause: error })
    }
  }
  return routes.map((route) => {
    if ('handle' in route) return { ...route, handle: (request) => withNames(() => route.handle(request)) }
    if ('download' in route) return { ...route, download: (request) => withNames(() => route.download(request)) }
    return { ...route, stream: (request, sink) => withNames(() => route.stream(request, sink)) }
  })
}
