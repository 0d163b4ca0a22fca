//! What operators do to a healthy cluster and its archive.

use api::path;
use axum::http::Method;
use serde_json::{Value, json};

use super::{Operator, WAIT_MAX_NS, check};
use crate::{host::Host, invariants::Violation};

impl Operator<'_> {
    pub(super) fn mishap(&mut self) -> Result<(), Violation> {
        self.restore_together()?;
        if self.world.random.chance(700) { self.roll_back() } else { self.lose_backups() }
    }

    /// Begins restores of all tenants in one tick, while the disks are slow enough for them to queue.
    fn restore_together(&mut self) -> Result<(), Violation> {
        self.note_position()?;
        let (moment, tenants) = (self.moments.pop().expect("it was just noted"), 0..self.tenants.len());
        tenants.clone().try_for_each(|tenant| self.write(tenant))?;
        let world = &mut *self.world;
        world.set_sync_times((10, 10));
        let mut begin = |tenant: usize| {
            let body = json!({"key_uuid": tenant.to_string(), "at": moment.at});
            world.clients.administer(world.now_ns, 0, (Method::POST, path::HISTORY_RESTORE, Some(body)))
        };
        for id in Vec::from_iter(tenants.clone().map(&mut begin)) {
            world.answer(id, world.now_ns + WAIT_MAX_NS)?;
        }
        world.set_sync_times((0, 0));
        self.until("restores that began together", |it| {
            let (_, all) = it.call(None, path::HISTORY_RESTORES, Value::Null)?;
            let [one, other] = [0, 1].map(|at| &all["restores"][at]);
            check(one["id"] != other["id"], || format!("two restores share their id: {all}"))?;
            Ok(one["stage"] == "done" && other["stage"] == "done")
        })?;
        tenants
            .into_iter()
            .try_for_each(|at| self.expect(at, moment.tenants[at].contents.clone(), "restores that began together"))
    }

    /// Goes back to copies of the disks, after the cluster has archived further writes and a restore.
    fn roll_back(&mut self) -> Result<(), Violation> {
        let (mut disks, tenants) = (Vec::new(), self.tenants.clone());
        self.while_stopped(|host| disks.push(host.disk.copy_torn(0)))?;
        self.write_and_restore()?;
        (0..self.world.random.below(50)).try_for_each(|_| self.write(0))?;
        self.world.pass(4_000)?;
        self.while_stopped(|host| host.disk = disks.remove(0))?;
        let abandoned = std::mem::replace(&mut self.tenants, tenants)[0].revision;
        self.write_and_restore()?;
        self.count("rollbacks");
        check(self.tenants[0].revision > abandoned, || "a restore reuses the revisions of a fork".to_owned())
    }

    fn lose_backups(&mut self) -> Result<(), Violation> {
        let from = |windows: Vec<Value>| windows.first().and_then(|window| window["from"]["position"].as_u64());
        self.shelf.state().files.retain(|name, _| name.contains('/'));
        let now = self.windows()?.pop().and_then(|window| window["to"]["position"].as_u64());
        self.until("a window without the lost backups", |it| Ok(from(it.windows()?) >= now))?;
        self.count("losses of all backups");
        self.write_and_restore()
    }

    fn while_stopped(&mut self, mut change: impl FnMut(&mut Host)) -> Result<(), Violation> {
        let world = &mut *self.world;
        for host in &mut world.hosts {
            host.end(&world.net, Some(0));
            change(host);
        }
        // Terms and indexes may repeat from here on.
        (world.leaders, world.states, world.view) = Default::default();
        (0..world.hosts.len()).for_each(|place| world.start(place));
        world.await_all_serving("the cluster to serve after a full stop")
    }

    fn write_and_restore(&mut self) -> Result<(), Violation> {
        self.moments.clear();
        self.write(0)?;
        self.note_position()?;
        self.write(0)?;
        let is_restored = self.restore(0, 0, true)?;
        check(is_restored, || "a restore fails in a healthy cluster".to_owned())
    }
}
