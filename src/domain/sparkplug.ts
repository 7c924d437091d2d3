/** The topics of a Sparkplug Aware tenant. A certificate is the retained copy of a birth message. */
import { parseSharedFilter } from './topic.ts'

export const SPARKPLUG_PREFIX = '$sparkplug/'
/** A certificate's topic is this prefix, followed by the topic of its birth. */
export const CERTIFICATES_PREFIX = `${SPARKPLUG_PREFIX}certificates/`
/** The first topic level of Sparkplug B. */
export const NAMESPACE = 'spBv1.0'

/**
 * Returns the filter for the original topics of all certificates that a filter or topic matches, or null if it matches
 * none. A shared subscription keeps its group.
 */
export function originalFilter(subscription: string): string | null {
  if (!subscription.includes(SPARKPLUG_PREFIX)) return null
  const filter = parseSharedFilter(subscription)?.filter ?? subscription
  if (!filter.startsWith(SPARKPLUG_PREFIX)) return null
  const root = subscription.slice(0, -filter.length) + NAMESPACE
  const [, kind, namespace, ...rest] = filter.split('/')
  if (kind === '#') return `${root}/#`
  if (kind !== '+' && kind !== 'certificates') return null
  if (namespace === '#') return `${root}/#`
  return namespace === '+' || namespace === NAMESPACE ? [root, ...rest].join('/') : null
}
