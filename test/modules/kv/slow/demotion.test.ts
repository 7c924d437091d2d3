import { expect, test } from 'vitest'
import { Demotion, type DemotionInput } from '../../../../src/kv/slow/demotion.ts'

const WELL: DemotionInput = {
  finding: null,
  isInMinority: true,
  isAwaited: false,
  hasSubstitute: true,
  restCanCarry: true,
  isEnabled: true,
  hasClients: false,
}
const SLOW: DemotionInput = { ...WELL, finding: { cause: 'network', detail: 'far' }, isAwaited: true }

class Timeline {
  readonly demotion = new Demotion()
  #nowMs = 0

  constructor() {
    this.demotion.step(WELL, 0)
  }

  /** Takes steps of `stepMs`, and returns each new stage with the number of the step that began it. */
  run(steps: number, input: DemotionInput | ((step: number) => DemotionInput), stepMs = 1_000): string[] {
    const changes: string[] = []
    for (let step = 1; step <= steps; step++) {
      const before = this.demotion.stage
      this.#nowMs += stepMs
      this.demotion.step(typeof input === 'function' ? input(step) : input, this.#nowMs)
      if (this.demotion.stage !== before) changes.push(`${step} ${this.demotion.stage}`)
    }
    return changes
  }
}

test('a slow node passes through all stages, and returns after the quiet period', () => {
  const timeline = new Timeline()
  expect(timeline.run(20, { ...SLOW, hasClients: true })).toEqual(['8 demoted', '13 evicting'])
  expect(timeline.run(600, SLOW)).toEqual(['2 withdrawn'])
  expect(timeline.demotion.finding).toEqual(SLOW.finding)
  expect(timeline.run(60, WELL)).toEqual(['30 returning', '33 healthy'])
  expect(timeline.demotion.finding).toBeNull()
})

test('short or occasional slowness, and one long pause, demote no node', () => {
  expect(new Timeline().run(600, (step) => (step % 14 < 7 ? SLOW : WELL))).toEqual([])
  const paused = new Timeline()
  expect([...paused.run(1, SLOW, 60_000), ...paused.run(4, SLOW), ...paused.run(60, WELL)]).toEqual([])
})

test('a node whose steps take seconds needs few of them', () => {
  expect(new Timeline().run(4, SLOW, 5_000)).toEqual(['2 demoted', '3 evicting', '4 withdrawn'])
})

test('slowness with gaps, as from packet loss, still demotes', () => {
  expect(new Timeline().run(14, (step) => (step % 5 === 0 ? WELL : SLOW))).toEqual(['12 demoted'])
})

test.each(['isAwaited', 'restCanCarry'])('a node keeps its clients unless %s', (condition) => {
  expect(new Timeline().run(600, { ...SLOW, [condition]: false })).toEqual(['8 demoted'])
})

test('a node with a slow disk keeps its clients', () => {
  expect(new Timeline().run(600, { ...SLOW, finding: { cause: 'disk', detail: 'slow' } })).toEqual(['8 demoted'])
})

test.each(['isEnabled', 'isInMinority'])('a node is not demoted unless %s', (condition) => {
  expect(new Timeline().run(600, { ...SLOW, [condition]: false })).toEqual([])
})

test.each(['isEnabled', 'isInMinority', 'hasSubstitute'])('a slow node returns early unless %s', (condition) => {
  const [evicting, withdrawn] = [new Timeline(), new Timeline()]
  evicting.run(20, { ...SLOW, hasClients: true })
  expect(evicting.run(4, { ...SLOW, [condition]: false })).toEqual(['1 healthy'])
  withdrawn.run(20, SLOW)
  expect(withdrawn.run(4, { ...SLOW, [condition]: false })).toEqual(['1 returning', '4 healthy'])
})

test('the quiet period doubles with each relapse, up to 16 minutes, until the node has been well for an hour', () => {
  const timeline = new Timeline()
  const quietSeconds = (): number => {
    timeline.run(8, SLOW)
    return Number.parseInt(timeline.run(1_000, WELL)[0]!, 10)
  }
  expect(Array.from({ length: 7 }, quietSeconds)).toEqual([30, 60, 120, 240, 480, 960, 960])
  timeline.run(3_600, WELL)
  expect(quietSeconds()).toBe(30)
})
