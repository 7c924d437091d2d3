/** Checks that links from outside the project still work for the pages that have been split. */
import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { brokenLinks } from './links.ts'

/** The anchors that each page had before it was split. Never remove one. */
const ANCHORS = {
  'docs/guarantees.md': `
    guarantees example-a-message-survives-a-crash how-to-lose-no-message when-a-promise-does-not-hold
    exceptions-to-several-promises messages-that-are-not-stored messages-that-are-dropped-on-purpose
    repeated-publishes a-new-node after-a-disaster reference a-cluster-behaves-like-one-simple-broker
    an-acknowledgement-means-stored one-bad-disk-loses-nothing intact-data-is-never-deleted
    a-consumer-is-limited-only-by-its-own-speed a-suback-means-routed shared-subscriptions order
    the-last-retained-message-wins one-owner-per-session a-connector-loses-no-acknowledged-message
    a-will-is-published-once a-delayed-message-is-published-once a-stream-is-read-once-and-in-order
    a-query-of-fields-counts-each-message-once an-acknowledgement-covers-every-output-of-a-rule
    a-rule-never-hides-a-change purged-messages-leave-the-disk presence a-backup-is-not-a-snapshot no-silent-drop
    tenants-are-isolated an-idle-tenant-costs-no-cpu-time a-deleted-tenant-leaves-nothing-to-the-next
    one-tenant-cannot-block-another-through-the-api overload-slows-and-never-stops
    a-broadcast-delays-only-its-publisher a-secured-fleet-returns-as-fast more-machines-carry-more
    a-slow-node-costs-no-more-than-a-dead-one one-side-of-a-partition-serves faults-heal during-an-upgrade`,
  'docs/upgrading.md': `
    upgrading-to-070 new-in-070 rolling-upgrade going-back steps-for-your-release from-070 from-060
    settings-and-the-first-user nodes-and-certificates connecting-and-subscribing publishing-and-quotas
    queues-and-groups backups scripts-and-monitoring from-050 before-the-upgrade during-the-upgrade
    after-releasing-the-gates scripts from-040 cluster-and-nodes security clients-and-messages session-ownership
    from-030 before-you-upgrade nodes rules-and-payloads commands-in-scripts from-late-020 from-early-020
    if-you-use-delayed-or-stream from-010`,
}

test.each(Object.entries(ANCHORS))('%s keeps its anchors', (page, anchors) => {
  const links = anchors.match(/\S+/g)!.map((anchor) => `[](${page}#${anchor})`)
  expect(brokenLinks('README.md', links.join())).toEqual([])
})

test.each([
  ['docs/guarantees.md', 'exceptions.md'],
  ['docs/upgrading.md', 'upgrading-older.md'],
])('in %s, the anchor of a moved section is followed by a link to that section in %s', (page, target) => {
  const moved = [...readFileSync(page, 'utf8').matchAll(/<a id="(.+?)"><\/a>.*?\]\((.+?)\)/g)]
  expect(moved.length).toBeGreaterThan(10)
  // The section "Reference" became the whole page.
  for (const [, anchor, link] of moved) expect(link).toBe(anchor === 'reference' ? target : `${target}#${anchor}`)
})
