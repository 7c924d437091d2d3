import type { VNode } from 'preact'
import { useEffect } from 'preact/hooks'
import { call, type Result, usePoll } from '../../api/index.ts'
import { formatBytes, formatCount } from '../../format.ts'
import { navigate } from '../../router.ts'
import { Button, Card, confirmAction, Loaded, Notice, Table, Text, toast, visible } from '../../ui/index.ts'

type Deletion = Result<'GET /tenants/{tenant}/deletion'>

const PROGRESS_POLL_MS = 1000
const STEPS: Readonly<Record<NonNullable<Deletion['progress']>['step'], string>> = {
  queued: 'Waiting to start',
  disconnecting: 'Disconnecting its clients',
  removing: 'Removing its data',
  finishing: 'Finishing',
}

/** Shows what the deletion would remove, and starts it once the user has typed the tenant's name. */
export function DeleteButton({ tenant, onStarted }: { tenant: string; onStarted(): void }): VNode {
  const preview = async () => {
    const deletion = await call('GET /tenants/{tenant}/deletion', { params: { tenant } })
    confirmAction({
      title: `Delete ${visible(tenant)}?`,
      message: (
        <div class="stack">
          <p>
            This disconnects its clients and erases its data. It cannot be stopped or undone. You keep its usage and
            audit log, which a later tenant of this name does not see.
          </p>
          <Contents deletion={deletion} header="To be deleted" />
        </div>
      ),
      action: 'Delete tenant',
      typed: tenant,
      run: () => call('DELETE /tenants/{tenant}', { params: { tenant } }).then(onStarted),
    })
  }
  return (
    <Button icon="trash" onClick={preview}>
      Delete
    </Button>
  )
}

/** Follows a deletion that has started, and opens the tenant list when it has finished. */
export function DeletionProgress({ tenant }: { tenant: string }): VNode {
  const deletion = usePoll('GET /tenants/{tenant}/deletion', { params: { tenant } }, { everyMs: PROGRESS_POLL_MS })
  const isFinished = deletion.data?.progress === null
  useEffect(() => {
    if (!isFinished) return
    toast(`Deleted ${tenant}`)
    navigate(['tenants'])
  }, [isFinished])
  const steps = Object.keys(STEPS)
  return (
    <Card title="Deletion" description="The cluster continues if you leave this page.">
      <Loaded resource={deletion}>
        {({ progress, ...contents }) =>
          progress && (
            <div class="stack">
              <Notice title={`Step ${steps.indexOf(progress.step) + 1} of ${steps.length}: ${STEPS[progress.step]}.`}>
                {progress.waitingFor.length > 0 && <Text value={`Waiting for ${progress.waitingFor.join(', ')}.`} />}
              </Notice>
              {progress.problem !== null && (
                <Notice tone="warn" title="The cluster is retrying this step.">
                  <Text value={progress.problem} max={1000} />
                </Notice>
              )}
              <Contents deletion={contents} header="Remaining" />
            </div>
          )
        }
      </Loaded>
    </Card>
  )
}

function Contents({ deletion, header }: { deletion: Omit<Deletion, 'progress'>; header: string }): VNode {
  const { counts, uncounted, comesBack } = deletion
  return (
    <>
      <Table
        label={header}
        rows={Object.entries(counts)}
        rowKey={([kind]) => kind}
        columns={[
          { header, cell: ([kind]) => labelOf(kind) },
          {
            header: 'Amount',
            kind: 'number',
            cell: ([kind, count]) => (kind.endsWith('Bytes') ? formatBytes : formatCount)(count),
          },
        ]}
        empty={uncounted.length === 0 && <p class="muted">Nothing is stored for this tenant.</p>}
      />
      <Warnings title="Some data could not be counted." sentences={uncounted} />
      <Warnings title="The tenant can come back." sentences={comesBack} />
    </>
  )
}

function Warnings({ title, sentences }: { title: string; sentences: readonly string[] }): VNode | null {
  if (sentences.length === 0) return null
  return (
    <Notice tone="warn" title={title}>
      {sentences.map((sentence) => (
        <div key={sentence}>
          <Text value={sentence} max={1000} />
        </div>
      ))}
    </Notice>
  )
}

/** Turns `retainedMessages` into `Retained messages`. Each feature names its own kinds, so there is no table of them. */
function labelOf(kind: string): string {
  return kind.charAt(0).toUpperCase() + kind.slice(1).replaceAll(/[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`)
}
