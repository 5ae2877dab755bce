//! The rules for two writes of one transaction to the same place.

use pactum_core::outcome::BranchOutcome;

use super::{Case, Checked, expect, yes};
use crate::participant::resource::Resource as _;
use crate::testing::Fixture;

impl<F: Fixture> Case<'_, F> {
    /// Whether the fixture can replace a change.
    pub(super) async fn overwrites(&self) -> Result<bool, String> {
        let resource = self.fixture.restart().await;
        let branch = self.branch();
        let overwrites = self.fixture.overwrite(&resource, &branch, rand::random()).await?;
        expect(resource.abort(&branch, None).await, &BranchOutcome::Aborted)?;
        Ok(overwrites)
    }

    pub(super) async fn writes_in_one_branch(&self) -> Checked {
        let resource = self.fixture.restart().await;
        let (branch, replaced) = self.open(&resource).await?;
        let kept = rand::random();
        self.fixture.overwrite(&resource, &branch, replaced).await?;
        self.fixture.overwrite(&resource, &branch, kept).await?;
        self.fixture.work(&resource, &branch, kept).await?;
        let evidence = yes(resource.prepare(&branch, None).await)?;
        expect(resource.commit(&branch, &evidence, Some(&evidence)).await, &BranchOutcome::Committed)?;
        self.visible(replaced, 0).await?;
        self.visible(kept, 1).await
    }

    /// A coordinator prepares them in any order, and commits the older one first, possibly in another process.
    pub(super) async fn writes_in_two_branches(&self) -> Checked {
        let resource = self.fixture.restart().await;
        let earlier = self.branch();
        let mut later = self.branch();
        later.name.id = earlier.name.id;
        let key = rand::random();
        self.fixture.overwrite(&resource, &earlier, key).await?;
        let votes = async {
            self.fixture.work(&resource, &later, key).await?;
            let of_later = yes(resource.prepare(&later, None).await)?;
            let of_earlier = yes(resource.prepare(&earlier, None).await)?;
            Ok::<_, String>([(&earlier, of_earlier), (&later, of_later)])
        };
        let Ok(prepared) = votes.await else {
            for branch in [&earlier, &later] {
                expect(resource.abort(branch, None).await, &BranchOutcome::Aborted)?;
            }
            return self.visible(key, 0).await;
        };
        drop(resource);
        let restarted = self.fixture.restart().await;
        // The first commit comes again, as after a takeover. It must not bring the earlier write back.
        for (branch, evidence) in prepared.iter().chain(&prepared[..1]) {
            expect(restarted.commit(branch, evidence, None).await, &BranchOutcome::Committed)?;
        }
        self.visible(key, 1).await
    }
}
