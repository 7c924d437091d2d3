import type { NodeNames } from '../admin/node-names.ts'
import { BrokerError } from '../base/errors.ts'
import type { ApiRoute } from './index.ts'

/** Wraps routes so that their error messages show node names instead of node ids. */
export function withNodeNamesInErrors(routes: readonly ApiRoute[], names: Pick<NodeNames, 'replaceIds'>): ApiRoute[] {
  const withNames = async <Answer>(answer: () => Answer | Promise<Answer>): Promise<Answer> => {
    try {
      return await answer()
    } catch (error) {
      if (!(error instanceof BrokerError)) throw error
      throw new BrokerError(error.code, names.replaceIds(error.message), { cause: error })
    }
  }
  return routes.map((route) => {
    if ('answer' in route) return { ...route, answer: (request) => withNames(() => route.answer(request)) }
    return { ...route, stream: (request, sink) => withNames(() => route.stream(request, sink)) }
  })
}
