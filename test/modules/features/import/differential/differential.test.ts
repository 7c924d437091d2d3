/**
 * Runs generated configurations on mosquitto and, after an import, on FlockMQ, and compares logins and deliveries.
 * `MOSQUITTO_SEEDS=1-200` runs other seeds.
 */
import { writeFileSync } from 'node:fs'
import { userInfo } from 'node:os'
import { join } from 'node:path'
import { describe, expect, test } from 'vitest'
import { topicMatches } from '../../../../../src/domain/topic.ts'
import { formatConfig } from '../../../../../src/features/import/cli/run.ts'
import { sourceFiles } from '../../../../../src/features/import/cli/source-files.ts'
import { Conversion, type Note } from '../../../../../src/features/import/conversion.ts'
import { convertMosquitto } from '../../../../../src/features/import/mosquitto/index.ts'
import { startFromFile } from '../../../../support/broker.ts'
import { freePorts } from '../../../../support/free-ports.ts'
import { canRunMosquitto, runMosquitto } from '../../../../support/mosquitto.ts'
import { temporaryFolder } from '../../../plugin/helpers.ts'
import { generate } from './generate.ts'
import { type Fact, Observer } from './observe.ts'

const SEEDS = (process.env.MOSQUITTO_SEEDS ?? '2,11,18,23').split(',').flatMap((range) => {
  const [first, last = first] = range.split('-').map(Number) as [number, number?]
  return Array.from({ length: last - first + 1 }, (_, index) => first + index)
})

/**
 * True if a note under "Not converted" names the bridge's `topic` line that this delivery depends on. An additional
 * queued message (`isExtra`) is also explained by a note that the line's QoS was raised.
 */
function isReported({ bridged }: Fact, notes: readonly Note[], lines: readonly string[], isExtra: boolean): boolean {
  if (bridged === undefined) return false
  return notes.some(({ kind, name, where, text }) => {
    const isRaised = isExtra && text.includes('may cross at QoS 1')
    if ((kind !== 'unconverted' && !isRaised) || name !== 'topic') return false
    if (text.includes('not sent back')) return bridged.isEcho
    if (!text.startsWith(`direction ${bridged.side}:`)) return false
    const parent = /but not "(.*)" itself/.exec(text)?.[1]
    if (parent !== undefined) return bridged.topic === parent
    const [, pattern, , , local = '', remote = ''] = lines[Number(where.split(':').at(-1)) - 1]!.split(' ')
    return topicMatches((bridged.side === 'in' ? remote : local).replace('""', '') + pattern, bridged.topic)
  })
}

describe.runIf(canRunMosquitto)('an imported broker accepts and delivers what mosquitto does', () => {
  test.for(SEEDS)('seed %i', { timeout: 240_000 }, async (seed, { annotate }) => {
    const [source, out] = [temporaryFolder(), temporaryFolder()]
    const scenario = await generate(seed, await freePorts(4), source)
    const file = join(source, 'mosquitto.conf')
    const text = `${scenario.files['mosquitto.conf']}user ${userInfo().username}\nset_tcp_nodelay true\n`
    for (const [name, content] of Object.entries(scenario.files)) writeFileSync(join(source, name), content)
    writeFileSync(file, text)

    const conversion = new Conversion(sourceFiles(undefined, [source]), out)
    convertMosquitto(file, text, 'host', conversion)
    for (const [name, content] of conversion.files) writeFileSync(join(out, name), content)
    writeFileSync(join(out, 'flockmq.yml'), formatConfig('mosquitto', conversion))

    const original = new Observer(scenario, source)
    await original.run(() => runMosquitto(file))
    const isExtra = (fact: Fact) => fact.text.startsWith('queued:') && !original.facts.has(fact.text)
    const counts = (fact: Fact) => !isReported(fact, conversion.notes, text.split('\n'), isExtra(fact))
    const imported = new Observer(scenario, source, [...original.facts.values()].filter(counts))
    await imported.run(() => startFromFile(join(out, 'flockmq.yml')))

    const only = (a: Observer, b: Observer) => [...a.facts.values()].filter((fact) => !b.facts.has(fact.text))
    const [lost, gained] = [only(original, imported), only(imported, original)]
    const excused = [...lost, ...gained].filter((fact) => !counts(fact)).length
    await annotate(`${original.facts.size} logins and deliveries, ${excused} reported differences`)
    const texts = (facts: Fact[]) => facts.filter(counts).map((fact) => fact.text)
    const files = Object.entries(scenario.files).map(([name, content]) => `--- ${name}\n${content}`)
    expect({ lost: texts(lost), gained: texts(gained) }, files.join('')).toEqual({ lost: [], gained: [] })
  })
})
