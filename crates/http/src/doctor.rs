//! Finds what needs an operator. The one list feeds the cluster's status, `insic doctor`, the console and a metric. [`api::findings`] has the kinds.
//!
//! | module | examines |
//! | --- | --- |
//! | `nodes` | the groups, and each node's health |
//! | `settings`, `listeners` | what the nodes find in their own settings, and where those differ |
//! | `links`, `turned_away` | round trips, clocks, and callers that do not belong |
//! | `archive` | the history |
//! | `tenants` | quotas, refusals and job queues |

use api::{
    findings::{Finding, SERIOUS},
    operating::{Attention, ClusterStatus},
};
use service::history::Timeline;

use crate::{
    App,
    error::Error,
    reports::{self, Checkup, Health},
};

mod archive;
mod links;
mod listeners;
mod nodes;
mod settings;
mod tenants;
mod turned_away;

/// Asks all nodes. The returned function judges their answers together with the status, which can be collected meanwhile.
pub(crate) async fn examine(
    app: &App,
) -> impl FnOnce(&ClusterStatus, &[Health], &[Checkup], Option<&Timeline>) -> Result<Vec<Attention>, Error> {
    let (links, listeners, warnings, refused, archives, tenants) = tokio::join!(
        links::measure(&app.service),
        reports::listeners(app),
        reports::warnings(app),
        reports::turned_away(app),
        reports::archives(app),
        tenants::survey(app),
    );
    move |status, health, checkups, timeline| {
        let (service, node, now_ms) = (&app.service, app.service.values().member().node, app.service.env.unix_ms());
        let clock_ahead_ms = timeline.map_or(0, |it| it.clock.unix_ms(it.now.time_ms).saturating_sub(now_ms));
        let declared = service.peer_service().declarations()?;
        let mut found = nodes::find(status, health, (now_ms / 1_000).cast_signed());
        found.extend(nodes::setup(status));
        let weak = service.callers.passwords.own.get().filter(|password| password.is_weak);
        found.extend(
            weak.map(|_| Finding::PasswordWeak.saying("The password has fewer than 16 characters, or repeats a few.")),
        );
        if app.backups.health.lock().is_on {
            found.extend(archive::no_undo(status.history.as_ref(), app.backups.failure.lock().as_deref()));
        }
        found.extend(archive::no_space_to_undo(&service.values().local(), &app.backups.volume.balance())?);
        found.extend(archive::losses(node, timeline));
        found.extend(archive::problems(status.history.as_ref(), clock_ahead_ms, &archives));
        found.extend(listeners::differences(status, &listeners));
        found.extend(listeners::own_warnings(warnings));
        found.extend(turned_away::warnings(&status.cluster, &service.cluster_id.to_string(), &refused));
        found.extend(links::judge(&links, settings::preferred_leader(checkups).is_some()));
        found.extend(settings::find(&status.cluster, checkups, &declared));
        found.extend(settings::late_hold(checkups, status.feature_level));
        found.extend(tenants?.judge(health, declared.capacity()));
        found.iter_mut().for_each(|it| it.remedy = app.settings.reword(&it.remedy));
        found.sort_by_key(|it| (it.level, it.severity != SERIOUS));
        Ok(found)
    }
}
