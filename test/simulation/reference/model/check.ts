import type { Difference, History } from './history.ts'
import { checkDelays, checkGroups, checkLive, checkRetained, checkRetransmissions } from './missing.ts'
import { checkAgreement, checkOrder } from './order.ts'
import { checkQuotas } from './quotas.ts'
import { checkConnections, checkRefusals } from './responses.ts'
import { Run } from './run.ts'
import { checkGroupCopies, explainArrivals } from './surplus.ts'

export interface Verdict {
  /** Everything in the history that a broker which does one thing at a time could not have done, and nothing excuses. */
  differences: Difference[]
  /** The freedoms, limits and gaps of the checker that have excused something. */
  excuses: string[]
}

export function check(history: History): Verdict {
  const run = new Run(history)
  const bySubscriber = run.subscribers.map((subscriber) => {
    const deliveries = explainArrivals(run, subscriber)
    checkLive(run, subscriber, deliveries)
    checkRetained(run, subscriber, deliveries)
    checkRetransmissions(run, subscriber, deliveries)
    checkDelays(run, subscriber, deliveries)
    checkOrder(run, subscriber, deliveries)
    checkConnections(run, subscriber)
    return deliveries
  })
  checkGroups(run, bySubscriber.flat())
  checkGroupCopies(run, bySubscriber.flat())
  checkAgreement(run, bySubscriber)
  checkRefusals(run)
  checkQuotas(run, bySubscriber)
  return { differences: run.differences, excuses: [...run.excuses] }
}
