/** Describes what an update of a connector does to queued messages. The texts name keys, because values may be secrets. */

import { isDeepStrictEqual } from 'node:util'
import type { Backlog, ConnectorDefinition } from '../contract.ts'
import { kindOf } from '../kinds.ts'
import { backlogLimitsOf } from '../options.ts'
import { removedRules } from './former-rules.ts'
import type { ConnectorRecord } from './records.ts'

/** @param backlogs the backlog of each partition before the update, or null if it could not be read */
export function updateWarnings(
  { definition: before }: ConnectorRecord,
  { definition: after, formerRules }: ConnectorRecord,
  backlogs: readonly Backlog[] | null,
): string[] {
  const warnings = inboundWarnings(before, after)
  const count = backlogs?.reduce((sum, { messages }) => sum + messages, 0)
  if (count === 0) return warnings
  const backlog = `the backlog (messages: ${count ?? 'unknown'})`
  const { destinationKeys, sendsByRule } = kindOf(after.type)
  const destination = changedKeys(destinationKeys, before, after)
  if (destination !== '') warnings.push(`${destination} changed: ${backlog} is sent with the new settings`)
  if (sendsByRule && !isDeepStrictEqual(before.out, after.out))
    warnings.push(`out changed: a message in ${backlog} that matches the new mappings is sent by them`)
  const removed = removedRules(before, after)
  if (removed !== null) {
    const outcome = isDeepStrictEqual(formerRules?.[0], removed)
      ? 'is still sent by that mapping'
      : 'becomes a dead letter, because the mapping cannot be stored; restore the mapping until the backlog is empty'
    warnings.push(`A message in ${backlog} that matches only a removed mapping ${outcome}`)
  } else if (!sendsByRule && before.out.some((rule) => !after.out.some(({ filter }) => filter === rule.filter))) {
    warnings.push(`out changed: ${backlog} is still sent in full`)
  }
  const { messagesMax, bytesMax, dropPolicy } = backlogLimitsOf(after.backlog)
  const isOver = backlogs?.some(({ messages, bytes }) => messages >= messagesMax || bytes >= bytesMax) ?? true
  if (isOver && !isDeepStrictEqual(before.backlog, after.backlog)) {
    const outcome = dropPolicy === 'oldest' ? 'its oldest messages are dropped' : 'publishes are refused'
    warnings.push(`backlog changed: while ${backlog} is at or above the new limit, ${outcome}`)
  }
  return warnings
}

function inboundWarnings(before: ConnectorDefinition, after: ConnectorDefinition): string[] {
  const { source } = kindOf(after.type)
  if (source === undefined || !before.in?.length) return []
  const changed = changedKeys(source.keys, before, after)
  const warnings = changed === '' ? [] : [`${changed} changed: ${source.warning}`]
  if (before.in.some((rule) => !after.in?.some((other) => isDeepStrictEqual(rule, other))))
    warnings.push('in changed: waiting inbound messages follow the new mappings, and are not published if none matches')
  return warnings
}

function changedKeys(keys: readonly string[], before: ConnectorDefinition, after: ConnectorDefinition): string {
  const valueAt = (definition: unknown, key: string): unknown =>
    key.split('.').reduce((group, name) => (group as Record<string, unknown>)[name], definition)
  return keys.filter((key) => !isDeepStrictEqual(valueAt(before, key), valueAt(after, key))).join(', ')
}
