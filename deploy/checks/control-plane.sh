# Kubernetes' API server and controllers, with an admin's KUBECONFIG.

openssl genrsa -out "$WORK/accounts.key"
token=$(openssl rand -hex 16)
echo "$token,admin,admin,system:masters" >"$WORK/tokens"
etcd --data-dir "$WORK/etcd" --unsafe-no-fsync &>"$WORK/etcd.log" &
kube-apiserver --etcd-servers http://127.0.0.1:2379 --secure-port 443 --authorization-mode RBAC --advertise-address 127.0.0.1 \
    --endpoint-reconciler-type none --service-cluster-ip-range 10.0.0.0/24 --cert-dir "$WORK" --token-auth-file "$WORK/tokens" \
    --service-account-issuer test --service-account-{,signing-}key-file="$WORK/accounts.key" &>"$WORK/apiserver.log" &
export KUBECONFIG=$WORK/kubeconfig KUBECACHEDIR=$WORK/cache
kubectl config set-cluster test --server https://127.0.0.1 --certificate-authority "$WORK/apiserver.crt"
kubectl config set-credentials admin --token "$token"
kubectl config set-context test --cluster test --user admin
kubectl config use-context test
eventually prints ok kubectl get --raw /readyz
kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 \
    --controllers statefulset,disruption,serviceaccount,job,garbagecollector,root-ca-cert-publisher \
    --root-ca-file "$WORK/apiserver.crt" &>"$WORK/controllers.log" &
