import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { can } from '../../api/index.ts'
import { href, useRoute } from '../../router.ts'
import { Button, Page, Tabs } from '../../ui/index.ts'
import { Delayed } from '../delayed/index.tsx'
import { Browse } from './browse.tsx'
import { Groups } from './groups.tsx'
import { PublishDialog } from './publish.tsx'
import { ReceiverSearch } from './receivers.tsx'
import { Subscribe } from './subscribe.tsx'
import { AllSubscriptions } from './subscriptions.tsx'

const VIEWS = {
  browse: Browse,
  subscribe: Subscribe,
  subscriptions: AllSubscriptions,
  receivers: ReceiverSearch,
  groups: Groups,
  delayed: Delayed,
}

export function TopicsScreen(): VNode {
  const { path, query } = useRoute()
  const [isPublishing, setPublishing] = useState(false)
  const canSubscribe = can('GET /tenants/{tenant}/messages/sample')
  const asked = path[1] ?? ''
  const isOffered = Object.hasOwn(VIEWS, asked) && (asked !== 'subscribe' || canSubscribe)
  const current = isOffered ? (asked as keyof typeof VIEWS) : 'browse'
  const View = VIEWS[current]
  const { topic } = query
  const publish = can('POST /tenants/{tenant}/publish') && (
    <Button variant="primary" icon="send" onClick={() => setPublishing(true)}>
      Publish
    </Button>
  )
  return (
    <Page title="Topics" description="Retained messages and live traffic from the whole cluster." actions={publish}>
      <Tabs
        label="Topic views"
        current={current}
        tabs={[
          { id: 'browse', label: 'Browse', href: href(['topics'], { topic }) },
          canSubscribe && { id: 'subscribe', label: 'Subscribe', href: href(['topics', 'subscribe']) },
          { id: 'subscriptions', label: 'Subscriptions', href: href(['topics', 'subscriptions']) },
          { id: 'receivers', label: 'Receivers', href: href(['topics', 'receivers'], { topic }) },
          { id: 'groups', label: 'Shared groups', href: href(['topics', 'groups']) },
          { id: 'delayed', label: 'Delayed', href: href(['topics', 'delayed']) },
        ]}
      />
      <View />
      {isPublishing && <PublishDialog topic={topic ?? ''} onClose={() => setPublishing(false)} />}
    </Page>
  )
}
