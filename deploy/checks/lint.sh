# The scripts of this directory and of CI, GitHub's workflow, and the configuration of HAProxy.
. deploy/checks/assert.sh

shellcheck test.sh .ci/run testing/*.sh {fuzz,mutations}/run.sh
shellcheck deploy/*.sh deploy/{container,debian}/*.sh deploy/debian/{postinst,prerm,postrm}
shellcheck .github/*.sh console/test.sh clients/*/*.sh crates/server/tests/openapi/test.sh
shellcheck --shell bash deploy/checks/*.sh
actionlint .github/workflows/*.yml
ruff check --no-cache --config crates/server/tests/redis/clients/pyproject.toml deploy tools
mypy --strict --cache-dir /dev/null deploy tools
/usr/sbin/haproxy -c -dW -f deploy/haproxy.cfg
