/** Shows what a rule does and how it has fared. The list and a rule's own page share these components. */
import { Fragment, type VNode } from 'preact'
import { formatCount, plural } from '../../format.ts'
import { Badge, Text, Time } from '../../ui/index.ts'
import { type Action, draftOf, type Entry, fieldsOf, type Rule } from './rule.ts'

const EXCERPT_MAX = 60

/** One sentence, with the parts of the rule in the order in which they run. */
export function Summary({ rule }: { rule: Rule }): VNode {
  const { when, changed, require, otherwise, set, forEach, publish, drop } = rule
  const { orEvery } = draftOf(rule)
  const others = set && namesOf(set)
  const parts: (readonly [words: string, code?: string | undefined] | false | '' | undefined)[] = [
    ['On', rule.filter],
    when && [', if', when],
    changed && [', on a change of', changed],
    orEvery && [` or every ${orEvery}`],
    require && [', require', require],
    require && (otherwise ? [' or set aside to', otherwise.topic] : [' or refuse']),
    set?.topic && [', move to', set.topic],
    others && [`, set ${others}`],
    publish && [', publish to', publish.topic ?? '{topic}'],
    forEach && [' for each of', forEach],
    drop && [', drop'],
  ]
  return (
    <span class="rules-summary">
      {parts.map(
        (part) =>
          part && (
            <Fragment key={part[0]}>
              {part[0]}
              {part[1] && ' '}
              {part[1] && <Text mono value={part[1].trim().replaceAll(/\s*\n\s*/g, ' ')} max={EXCERPT_MAX} />}
            </Fragment>
          ),
      )}
    </span>
  )
}

function namesOf({ payload, retain, expirySeconds, userProperties }: Action): string {
  const fields = { payload, retain, expiry: expirySeconds, 'user properties': userProperties }
  const names = Object.entries(fields).flatMap(([name, value]) => (value === undefined ? [] : [name]))
  return new Intl.ListFormat('en-US').format(names)
}

/** Every field of a rule, read-only. */
export function Definition({ rule: { name: _, ...fields } }: { rule: Rule }): VNode {
  return (
    <dl class="rules-pairs">
      {fieldsOf(fields).map(([path, text]) => (
        <div key={path}>
          <dt>
            <Text value={path} />
          </dt>
          <dd>
            <Text mono multiline value={text} />
          </dd>
        </div>
      ))}
    </dl>
  )
}

export function Marks({ entry: { rule, source, broken } }: { entry: Entry }): VNode {
  return (
    <>
      {source !== 'api' && <Badge tone="info">{source === 'file' ? 'Configuration file' : 'Built in'}</Badge>}
      {rule.enabled === false && <Badge>Disabled</Badge>}
      {broken !== null && <Badge tone="bad">Broken</Badge>}
    </>
  )
}

/** The counters of a rule's actions, such as `12 published`. Those that are zero are left out. */
export function effectsOf({ counters }: Entry): string[] {
  const { changed, outputs, setAside, dropped, refused } = counters
  return Object.entries({ changed, published: outputs, 'set aside': setAside, dropped, refused })
    .filter(([, count]) => count > 0)
    .map(([name, count]) => `${formatCount(count)} ${name}`)
}

export function LastError({ entry: { broken, lastError }, max }: { entry: Entry; max: number }): VNode | null {
  if (broken !== null) return <Text value={broken} max={max} />
  if (lastError === null) return null
  return (
    <>
      Last error <Time at={lastError.time} /> on <Text mono value={lastError.topic} max={80} />, in{' '}
      <Text mono value={lastError.field} />: <Text value={lastError.message} max={max} />
    </>
  )
}

export function Warnings({ warnings = [] }: { warnings: Entry['warnings'] }): VNode {
  return (
    <>
      {warnings.map(({ field, position, message }, index) => (
        <small key={index} class="rules-warning">
          <Text
            value={`Warning in ${field}${position === null ? '' : `, position ${position}`}: ${message}`}
            max={1000}
          />
        </small>
      ))}
    </>
  )
}

export function LastWarning({ entry: { counters, lastWarning } }: { entry: Entry }): VNode | null {
  if (!lastWarning) return null
  return (
    <small class="rules-warning">
      {plural(counters.warnings, 'warning')}, last <Time at={lastWarning.time} /> on{' '}
      <Text mono value={lastWarning.topic} max={80} />, in <Text mono value={lastWarning.field} />:{' '}
      <Text value={lastWarning.message} max={1000} />
    </small>
  )
}
