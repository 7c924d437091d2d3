import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { RulesStep } from '../../../src/features/rules/step.ts'
import { StreamReceiver } from '../../../src/features/stream/receiver.ts'
import type { Receiver, Ruling } from '../../../src/mqtt/index.ts'
import { PublishCompletion } from '../../../src/mqtt/routing/publish-completion.ts'
import { SessionReceiver } from '../../../src/mqtt/routing/sessions/session-receiver.ts'
import { TenantBackpressure } from '../../../src/mqtt/routing/waiting/tenant-backpressure.ts'
import { fewerInCi } from '../../suite/long.ts'
import { type RuleRunOptions, runRules } from './rule-check.ts'
import { routeRetransmissionsAgain } from './unrecorded-routing.ts'

describe('under faults', () => {
  test.each(
    fewerInCi<[string, number, RuleRunOptions['meanMs'] & {}]>([
      ['crashes and power loss', 1, { crash: 2_000, 'power loss': 2_000, 'slow disk': 1_000 }],
      ['partitions and leader transfers', 2, { 'symmetric partition': 1_500, pause: 3_000, transfer: 400 }],
    ]),
  )('every output arrives once and in order through %s', async (_, seed, meanMs) => {
    const counts = await runRules(seed, { nodes: 3, durationMs: 4_000, cutsPower: seed === 1, meanMs })
    for (const name of [
      'FromPublish',
      'FromWill',
      'FromDelayed',
      'FromApi',
      'FromConnector',
      'ResentQos2',
      'Invalid',
    ]) {
      expect(counts[`rules${name}`], name).toBeGreaterThan(0)
    }
  })
})

test('an output arrives once although its input is routed again', { tags: 'long' }, async () => {
  routeRetransmissionsAgain()
  const counts = await runRules(1, { nodes: 3, durationMs: 2_000, repeatMs: 0, meanMs: {} })
  expect(counts.rulesResentQos2).toBeGreaterThan(0)
})

describe('a planted bug is caught', { tags: 'long' }, () => {
  /** A missing will or delayed message would prove nothing, because these short runs do not wait for its retry. */
  const LOST_OUTPUT = /lost: rules\/out\/.*rules-(publish|api|connector)-/
  const unawaited = ({ dedup }: PublishCompletion) =>
    new PublishCompletion(new TenantBackpressure({ add() {}, remove() {} }), 'none', () => {}, { dedup })
  const withoutIdentity = (completion: PublishCompletion) => Object.assign(completion, { dedup: null })
  const withInputIdentity = (completion: PublishCompletion) =>
    Object.assign(completion, { dedup: completion.context.dedup ?? null })

  test.each<[string, RegExp, () => void, RuleRunOptions?]>([
    [
      'the acknowledgement does not wait for the outputs',
      LOST_OUTPUT,
      () => {
        for (const { prototype } of [SessionReceiver, StreamReceiver]) onOutput(prototype, unawaited)
      },
      { cutsPower: true, settleMsMax: 8_000 },
    ],
    [
      'an output has no identity in sessions',
      /M15: doubled: rules\/out\/.* \((rules-all|alerted)\)/,
      () => {
        routeRetransmissionsAgain()
        onOutput(SessionReceiver.prototype, withoutIdentity)
      },
    ],
    [
      'an output has no identity in streams',
      /M15: doubled: rules\/out\/.* \(the stream\)/,
      () => {
        routeRetransmissionsAgain()
        onOutput(StreamReceiver.prototype, withoutIdentity)
      },
    ],
    [
      'an output has the identity of its input',
      LOST_OUTPUT,
      () => onOutput(SessionReceiver.prototype, withInputIdentity),
    ],
    [
      'outputs are routed in reverse',
      /M15: order: rules\/out\/items/,
      () => onRuling((ruling) => ({ ...ruling, outputs: ruling.outputs.toReversed() })),
    ],
    [
      'a refused message is delivered',
      /M15: (ghost|accepted)/,
      () => onRuling((ruling, message) => (ruling.refusal === null ? ruling : { ...ruling, message, refusal: null })),
    ],
  ])('%s', async (_, violation, plant, where = {}) => {
    onTestFinished(() => void vi.restoreAllMocks())
    plant()
    const options = { nodes: 3, durationMs: 300, settleMsMax: 0, repeatMs: 0, cutsPower: false, meanMs: {}, ...where }
    const untilCaught = async () => {
      for (let seed = 1; seed <= 12; seed++) await runRules(seed, options)
    }
    await expect(untilCaught()).rejects.toThrow(violation)
  })

  /** Changes the completion with which one kind of receiver gets each output. */
  function onOutput(receiver: Receiver, change: (completion: PublishCompletion) => PublishCompletion): void {
    const { deliver } = receiver
    vi.spyOn(receiver, 'deliver').mockImplementation(function (this: Receiver, tenant, publication, entry, completion) {
      const { dedup } = completion
      const isOutput = publication.topic.startsWith('rules/out/')
      deliver.call(this, tenant, publication, entry, isOutput ? change(completion) : completion)
      completion.dedup = dedup
    })
  }

  function onRuling(change: (ruling: Ruling, input: Ruling['message']) => Ruling): void {
    const { apply } = RulesStep.prototype
    vi.spyOn(RulesStep.prototype, 'apply').mockImplementation(function (this: RulesStep, ...args) {
      return change(apply.apply(this, args), args[1])
    })
  }
})
