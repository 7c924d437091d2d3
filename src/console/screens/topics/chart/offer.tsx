import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { can } from '../../../api/index.ts'
import { Button, Notice } from '../../../ui/index.ts'
import { CreateDialog } from '../../stream/editor.tsx'

/** Shows that no stream records a topic, and lets an administrator create one that starts with `proposal`. */
export function StreamOffer({
  proposal,
  children,
}: {
  proposal: { name: string; filter: string }
  children: string
}): VNode {
  const [isCreating, setCreating] = useState(false)
  const mayCreate = can('POST /tenants/{tenant}/streams')
  const create = mayCreate && (
    <Button small icon="plus" onClick={() => setCreating(true)}>
      Create stream
    </Button>
  )
  return (
    <>
      <Notice title="No stream records this topic." action={create}>
        {children} {!mayCreate && 'An administrator can create a stream.'}
      </Notice>
      {isCreating && <CreateDialog {...proposal} onClose={() => setCreating(false)} />}
    </>
  )
}
