/** The steps of the publish stage that precede the match, for `flockmq explain` and `flockmq users test`. */
import type { TenantId } from '../../domain/ids.ts'
import type { Router } from '../../mqtt/index.ts'
import type { Forecast } from '../../rules/contract.ts'

export interface TopicPath extends Forecast {
  /** Sentences about what refuses or postpones a publish, apart from the rules. */
  notes: string[]
}

export interface TopicPathParts {
  topics: Pick<Router['topics'], 'activePrefix' | 'barrierOf' | 'states'>
  /** Returns null for a tenant without rules. */
  forecast(tenant: TenantId, topic: string): Forecast | null
}

export function topicPath({ topics, forecast }: TopicPathParts, tenant: TenantId, sent: string): TopicPath {
  const notes: string[] = []
  const prefix = topics.activePrefix(tenant, sent)
  let topic = sent
  if (prefix?.kind === 'reserved') notes.push(`Clients cannot publish here: ${prefix.reason}`)
  else if (prefix !== null) {
    const problem = prefix.check(sent)
    if (problem !== null) return { notes: [problem.message], effects: [], destinations: [] }
    topic = prefix.innerTopic(sent)
    notes.push(`${prefix.name} stores the message, and later publishes it to ${topic}`)
  }
  // The broker's own messages on reserved topics meet no rule.
  const ruled = prefix?.kind === 'reserved' ? null : forecast(tenant, topic)
  const { effects = [], destinations = [{ topic, conditional: false }] } = ruled ?? {}
  const barriers = [topic, ...destinations.map((each) => each.topic)].map((each) => topics.barrierOf(tenant, each))
  const cause = topics.states.refusal(tenant)?.message ?? barriers.find((each) => each !== null)?.cause
  if (cause !== undefined) notes.push(`Publishes are refused for now: ${cause}`)
  return { notes, effects, destinations }
}
